package trust

import (
	"bytes"
	"cmp"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// derTags are the tags of an integer and of an object identifier. Every DER file has one, and no text has.
const derTags = "\x02\x06"

// misreadDashes are what the dashes of a PEM block become in a file that begins in another encoding.
const misreadDashes = "\x00\u2d00\u2d2d"

// toLines removes the byte order marks of concatenated files, and makes "\n" the only line break.
var toLines = strings.NewReplacer("\ufeff", "", "\r", "\n")

// decode returns the intact DER values of a PEM or DER file. PEM may be UTF-8, or UTF-16 with a byte order mark. The error
// explains why the file, or a part of it, is unusable. It never quotes the content.
func decode(content []byte) (values [][]byte, err error) {
	for {
		var value asn1.RawValue
		rest, err := asn1.Unmarshal(content, &value)
		if err != nil || value.Tag != asn1.TagSequence || !bytes.ContainsAny(value.Bytes, derTags) {
			break
		}
		values = append(values, value.FullBytes)
		content = rest
	}
	decoded, _, _ := transform.String(unicode.BOMOverride(transform.Nop), string(content)) // invalid input is no error
	var text []byte
	for line := range strings.Lines(strings.ReplaceAll(toLines.Replace(decoded), "----------BEGIN", "-----\n-----BEGIN")) {
		line = strings.TrimSpace(strings.TrimRight(line, "\x00")) // a file may end like a C string
		if line != "" && line[0] != '#' {
			text = fmt.Appendln(text, line)
		}
	}
	want := len(values) + max(bytes.Count(text, []byte("--BEGIN ")), bytes.Count(text, []byte("--END ")))
	values = append(values, plainPEM(text)...)
	switch {
	case bytes.Contains(text, []byte("BEGIN ENCRYPTED")) || bytes.Contains(text, []byte("4,ENCRYPTED")):
		err = errors.New("the key is encrypted; decrypt it with `openssl pkey`")
	case len(values) < want && bytes.Contains(text, []byte("TRUSTED CERTIFICATE")):
		err = errors.New("a certificate has trust settings that only OpenSSL enforces; remove them with `openssl x509`")
	case len(values) < want || bytes.ContainsAny(content, derTags):
		err = errors.New("the file has a truncated or malformed block")
	case bytes.ContainsAny(text, misreadDashes):
		err = errors.New("the file mixes encodings, or is UTF-16 without a byte order mark; save it as plain PEM")
	case len(values) == 0:
		err = errors.New("the file is empty, or is neither PEM nor DER")
	}
	return values, err
}

// plainPEM returns the intact values that Go's PEM parser finds. That parser skips a malformed block silently.
func plainPEM(text []byte) (values [][]byte) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		behind, err := asn1.Unmarshal(block.Bytes, new(asn1.RawValue))
		if err == nil && len(behind) == 0 {
			values = append(values, block.Bytes)
		}
	}
	return values
}

// isPipe reports whether a file can be read only once.
func isPipe(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().Type() == os.ModeNamedPipe
}

// CheckPEM explains why a library that reads only plain PEM misses a file, or a part of it. It ignores a pipe.
func CheckPEM(path string) error {
	if path == "" || isPipe(path) {
		return nil
	}
	content, readErr := os.ReadFile(path)
	values, err := decode(content)
	if err == nil && len(plainPEM(content)) < len(values) {
		err = errors.New("the file is DER, PKCS#12 or UTF-16, or has a byte order mark, indentation or a missing line break; save it as plain PEM")
	}
	if err != nil {
		return cmp.Or(readErr, fmt.Errorf("%s: %w", path, err))
	}
	return nil
}
