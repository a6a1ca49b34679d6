package backup

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"filippo.io/age"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
)

// ErrEncrypted reports a file that none of the given identities can decrypt.
var ErrEncrypted = errors.New("the backup is encrypted")

// errUnencryptedWriter prevents a forgotten flag from putting plain text beside encrypted files.
var errUnencryptedWriter = errors.New("the target holds an encrypted backup; give --encrypt-to, or use another --to")

// Identities are the private keys of a reader.
type Identities []age.Identity

// Recipients are the public keys of a writer. The zero value does not encrypt.
type Recipients struct {
	keys []age.Recipient
	text string // the sorted keys
}

// NewRecipients checks that age can encrypt one file to all keys.
func NewRecipients(keys []age.Recipient) (Recipients, error) {
	var texts []string
	for _, key := range keys {
		texts = append(texts, fmt.Sprint(key))
	}
	slices.Sort(texts)
	r := Recipients{keys: keys, text: strings.Join(slices.Compact(texts), " ")}
	_, err := r.encrypt(io.Discard)
	return r, err
}

// dataMeta is the header of a file with contents. It is not encrypted, so a writer resumes without a private key.
type dataMeta struct {
	follow.Position
	// Recipients is the fingerprint of the public keys, or empty if the contents are not encrypted.
	Recipients string `json:",omitempty"`
	// Auth names the newest auth file that was uploaded before this file was begun, or a base if there is none. It is empty
	// in the first base of a chain, and in the files of releases up to 0.9.0.
	Auth string `json:",omitempty"`
}

func (m dataMeta) encrypted() bool { return m.Recipients != "" }

func (r Recipients) fingerprint() string {
	if len(r.keys) == 0 {
		return ""
	}
	sum := sha256.Sum256([]byte("fingerprint " + r.text))
	return fmt.Sprintf("%x", sum[:8])
}

func (r Recipients) meta(name string, position follow.Position, auth string) dataMeta {
	return dataMeta{Position: r.mask(name, position), Recipients: r.fingerprint(), Auth: auth}
}

// mask hides the witness of an encrypted file, and a second call reveals it again. The witness is a hash of keys and
// values, with which a reader of the target could test guesses. The target does not hold the public keys.
func (r Recipients) mask(name string, position follow.Position) follow.Position {
	if len(r.keys) > 0 {
		pad := sha256.Sum256([]byte("witness " + name + " " + r.text))
		position.Witness = bytes.Clone(position.Witness)
		subtle.XORBytes(position.Witness, position.Witness, pad[:])
	}
	return position
}

// encrypt returns the writer for a file's contents. Closing it does not close w.
func (r Recipients) encrypt(w io.Writer) (io.WriteCloser, error) {
	if len(r.keys) == 0 {
		return plainWriter{w}, nil
	}
	return age.Encrypt(w, r.keys...)
}

type plainWriter struct{ io.Writer }

func (plainWriter) Close() error { return nil }

// canTry reports whether the contents are plain, or there is an identity to try.
func (ids Identities) canTry(meta dataMeta) bool { return !meta.encrypted() || len(ids) > 0 }

// decrypt returns the compressed contents of a file.
func (ids Identities) decrypt(name string, meta dataMeta, r io.Reader) (io.Reader, error) {
	if !meta.encrypted() {
		return r, nil
	}
	if len(ids) == 0 {
		return nil, ErrEncrypted
	}
	plain, err := age.Decrypt(r, ids...)
	if _, mismatch := errors.AsType[*age.NoIdentityMatchError](err); mismatch {
		return nil, fmt.Errorf("%w, and no given identity decrypts %s", ErrEncrypted, name)
	} else if err != nil {
		return nil, corrupt(name, err)
	}
	return plain, nil
}
