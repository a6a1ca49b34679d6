package bootstrap

import (
	"strings"
)

// tokenFile holds the latest rejoin token that the directory's owner had as a member.
const tokenFile = MarkerFile + ".token"

// WriteToken saves the rejoin token.
func (d Dir) WriteToken(token string) error { return d.replace(tokenFile, token) }

// ReadToken returns the saved rejoin token, or "" if there is none.
func (d Dir) ReadToken() (string, error) {
	raw, _, err := d.read(tokenFile)
	return strings.TrimSuffix(string(raw), "\n"), err
}
