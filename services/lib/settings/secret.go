package settings

import (
	"errors"
	"io"
	"os"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const secretBytesMax = 1 << 20

// Secret is the content of a file with a password or a key.
type Secret struct {
	// Text is what an editor shows: UTF-8 without a byte order mark and without final line breaks.
	Text string
	// Raw is the unchanged content.
	Raw []byte
}

// ReadSecret reads a file in UTF-8, or in UTF-16 with a byte order mark. Its errors omit the path, which may be a
// secret in the wrong setting.
func ReadSecret(path string) (Secret, error) {
	f, err := os.Open(path)
	if err != nil {
		return Secret{}, errors.Unwrap(err)
	}
	defer f.Close()
	raw, err := io.ReadAll(io.LimitReader(f, secretBytesMax+1))
	if err != nil {
		return Secret{}, errors.Unwrap(err)
	}
	if len(raw) > secretBytesMax {
		return Secret{}, errors.New("the file is larger than 1 MiB")
	}
	text, _, err := transform.String(unicode.BOMOverride(transform.Nop), string(raw))
	return Secret{Text: strings.TrimRight(text, "\r\n"), Raw: raw}, err
}
