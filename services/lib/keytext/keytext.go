// Package keytext shows keys and other bytes from users as text that is safe in terminals, logs and pages.
package keytext

import (
	"strconv"
	"strings"
)

// Escape replaces backslashes, unprintable characters and invalid UTF-8 with Go's escape sequences.
// Different keys give different results.
func Escape(key []byte) string {
	quoted := strconv.Quote(string(key))
	return strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
}

// Shorten is Escape for at most bytesMax bytes of the key. It marks a cut with `\...`, which Escape never produces
// as an escape sequence.
func Shorten(key []byte, bytesMax int) string {
	if len(key) <= bytesMax {
		return Escape(key)
	}
	return Escape(key[:bytesMax]) + `\...`
}
