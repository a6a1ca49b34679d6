package etcdfile

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"errors"

	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// authNonce is a random record of the bucket "auth". A restore derives a secret from the file (File.placeholderKey), and
// a file with only users and roles could otherwise be guessed.
const authNonce = "quartetNonce"

// EncodeAuth returns a snapshot, with its checksum, that has users and roles but no keys. s must have its maps.
func EncodeAuth(s *auth.State) ([]byte, error) {
	w := newSnapshot(row.Meta{})
	w.hold(bucketAuth, []byte(authNonce), []byte(rand.Text()))
	var err error
	authRows(s, func(key, value []byte) { err = errors.Join(err, w.holdAuth(engine.Row{Key: key, Value: value})) })
	if err != nil {
		return nil, err
	}
	var file bytes.Buffer
	if err := w.Write(&file); err != nil {
		return nil, err
	}
	sum := sha256.Sum256(file.Bytes())
	return append(file.Bytes(), sum[:]...), nil
}

// authRows calls each with the rows of a state, in a fixed order.
func authRows(s *auth.State, each func(key, value []byte)) {
	each(row.AuthKey(row.AuthHead, ""), s.EncodeHead())
	for _, name := range auth.Names(s.Roles) {
		each(row.AuthKey(row.AuthRole, name), auth.EncodeRole(s.Roles[name]))
	}
	for _, name := range auth.Names(s.Users) {
		each(row.AuthKey(row.AuthUser, name), s.Users[name].Encode())
	}
}
