package keyfile

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/quartet-kv/quartet/services/lib/budget"
)

// A parser needs far more memory for a key, a comment or a line than for a byte of text. These weights are added to a file's
// size, so that one limit bounds the memory for files of every shape.
const (
	keyBytes     = 96
	commentBytes = 64
	lineBytes    = 4
)

// ErrTooLarge is the error of ReadAtMost for a file that exceeds the limit.
var ErrTooLarge = errors.New("the file is too large")

func tooLarge(bytesMax int) error {
	return fmt.Errorf("%w: the limit is %s, and each key counts as %d more bytes", ErrTooLarge, budget.Format(int64(bytesMax)), keyBytes)
}

// Size returns how much a YAML text counts against the limit of a file, without parsing the text. It takes every line for
// a key, except blank lines, comments, and the lines of a block value.
//
// Lists and maps in brackets are invalid, but the parser builds them before they can be refused. From the first of them
// on, every character that may begin an item counts as a key too.
func Size(text []byte) int {
	size := len(text)
	for _, lineBreak := range []string{"\u0085", "\u2028", "\u2029"} { // YAML knows more line breaks than bytes.Lines
		size += keyBytes * bytes.Count(text, []byte(lineBreak))
	}
	var nested bool
	blockIndent := len(text) // a line that is indented further belongs to a block value
	for line := range bytes.Lines(text) {
		size += lineBytes
		content := bytes.TrimLeft(line, " \t\n")
		indent := len(line) - len(content)
		if len(content) == 0 || indent > blockIndent {
			continue
		}
		if content[0] == '#' {
			size += commentBytes
			continue
		}
		if bytes.Contains(content, []byte(" #")) {
			size += commentBytes
		}
		size += keyBytes
		_, value, _ := bytes.Cut(content, []byte(": "))
		blockIndent = len(text)
		if beginsWithAny(value, "|>") {
			blockIndent = indent
		}
		nested = nested || beginsWithAny(content, "[{") || beginsWithAny(value, "[{&") ||
			(beginsWithAny(value, "!") && bytes.ContainsAny(value, "[{")) || bytes.HasPrefix(content, []byte("- "))
		if nested {
			for _, mark := range []string{",", "[", "{", "- "} {
				size += keyBytes * bytes.Count(content, []byte(mark))
			}
		}
	}
	return size
}

func beginsWithAny(text []byte, characters string) bool {
	text = bytes.TrimLeft(text, " ")
	return bytes.ContainsAny(text[:min(len(text), 1)], characters)
}
