// Package keyfile reads and writes the text form of keys and values that "quartet keys" and --initial-keys use.
//
// The form is a flat YAML map in which every key and value is a string, whatever it looks like. Read also accepts the
// same map in JSON, and the output of "etcdctl get -w json". Read returns the bytes that were given to Append.
package keyfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/quartet-kv/quartet/services/lib/keytext"
)

const (
	// SizeMax is the [Size] of the largest file that Read accepts. An import of such a file needs less than 1 GiB.
	SizeMax = 96 << 20
	// Incomplete is the last line of a failed export. Read refuses a file that has it, and so does any YAML parser.
	Incomplete = "@ The export has failed, so this file is incomplete."

	shownKeyBytesMax = 100
)

// Entry is a key and its value.
type Entry struct {
	Key, Value string
	line       int // 0 in the output of etcdctl
}

// File is the content of a valid file.
type File struct {
	// Entries are sorted by key, and no key is empty or repeated.
	Entries []Entry
	// Leased counts the keys in the output of etcdctl that Read has left out because they have a lease.
	Leased int
}

// Read checks and returns a whole file. The file is UTF-8, or UTF-16 with a byte order mark. Errors name lines and keys,
// but no values, which may be secrets.
func Read(r io.Reader) (File, error) {
	file, err := ReadAtMost(r, SizeMax)
	if errors.Is(err, ErrTooLarge) {
		err = fmt.Errorf(`%w; split it, or move the data with "quartet snapshot save" and "restore"`, err)
	}
	return file, err
}

// ReadAtMost is like Read with another limit than SizeMax. It returns ErrTooLarge before a larger file can exhaust the memory.
func ReadAtMost(r io.Reader, bytesMax int) (File, error) {
	text, err := readText(r, bytesMax)
	if err != nil {
		return File{}, err
	}
	parse := parseYAML
	switch start := bytes.TrimSpace(text); {
	case bytes.HasPrefix(start, []byte("{")): // YAML would read JSON that lacks a comma as other keys
		parse = parseJSON
	case bytes.HasPrefix(start, []byte("[")) && json.Valid(text):
		return File{}, errJSONList
	}
	file, err := parse(text, bytesMax)
	if err != nil {
		return File{}, err
	}
	slices.SortStableFunc(file.Entries, func(a, b Entry) int { return strings.Compare(a.Key, b.Key) })
	for i, e := range file.Entries {
		if e.Key == "" {
			return File{}, e.errorf("is empty; a key needs at least one character")
		}
		if i > 0 && e.Key == file.Entries[i-1].Key {
			return File{}, e.errorf("is already on line %d; keep only one of them", file.Entries[i-1].line)
		}
	}
	return file, nil
}

// readText returns the content of a whole text file as UTF-8, with "\n" as its line break. It reads no further than
// bytesMax allows.
func readText(r io.Reader, bytesMax int) ([]byte, error) {
	raw, err := io.ReadAll(io.LimitReader(r, int64(bytesMax)+1))
	if err != nil {
		return nil, err
	}
	if len(raw) > bytesMax {
		return nil, tooLarge(bytesMax)
	}
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), raw)
	if err != nil {
		return nil, err
	}
	text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
	text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	err = checkWhole(text)
	if err != nil {
		return nil, err
	}
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if !utf8.Valid(line) || bytes.IndexByte(line, 0) >= 0 {
			return nil, fmt.Errorf("line %d is not UTF-8 text; save the file as UTF-8, and write other bytes as !!binary and their Base64", number)
		}
		if bytes.HasPrefix(line, []byte("\ufeff")) { // it would become a part of a key
			return nil, fmt.Errorf("line %d begins with a byte order mark, as if two files were joined; remove that character", number)
		}
	}
	return text, nil
}

func (e Entry) errorf(format string, args ...any) error {
	return fmt.Errorf(`line %d: the key "%s" %s`, e.line, keytext.Shorten([]byte(e.Key), shownKeyBytesMax), fmt.Sprintf(format, args...))
}
