package keysync

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/rogpeppe/go-internal/diff"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/keyfile"
	"github.com/quartet-kv/quartet/services/lib/keytext"
)

// diffValueBytesMax is the size of the largest value whose lines are compared. It bounds the memory, which grows with the
// number of lines. It exceeds the default limit of a request.
const diffValueBytesMax = 2 << 20

// Diff writes the changes that an import of the entries would make to out, as a unified diff from the cluster's value to
// the file's value for each key. It names the skipped keys on warnings, and returns the number of keys that differ.
//
// Diff reads the cluster at one revision, and fails if that revision is compacted before the end. It holds only one
// batch of the cluster's values at a time.
func Diff(ctx context.Context, client *clientv3.Client, entries []keyfile.Entry, prune []string, out, warnings io.Writer) (differing int, err error) {
	m := Import{Client: client, Progress: func(string, int64, int64) {}}
	m.observe = func(c *change, kv *mvccpb.KeyValue) error {
		if c.Action == skip {
			fmt.Fprintf(warnings, "%s %q: the key has a lease\n", c.Action, c.Key)
		}
		if !c.isWrite() {
			return nil
		}
		differing++
		_, err := out.Write(c.unified(string(kv.GetValue())))
		return err
	}
	err = m.Plan(ctx, entries, prune)
	return differing, err
}

// unified returns the diff from the cluster's value to that of the change. The result is safe to print on a terminal.
func (c change) unified(before string) []byte {
	after := string(c.Value)
	from := label("cluster", c.Key, c.Action != create)
	to := label("file", c.Key, c.Action != remove)
	switch {
	case isBinary(before) || isBinary(after):
		return fmt.Appendf(nil, "Binary values %s and %s differ\n", from, to)
	case max(len(before), len(after)) > diffValueBytesMax:
		return fmt.Appendf(nil, "Values %s and %s differ, and are too large to show\n", from, to)
	case !keyfile.IsText(before) || !keyfile.IsText(after):
		// Both values are escaped, or an escaped character could look equal to a typed escape sequence.
		before = escapeLines(before)
		after = escapeLines(after)
		to += "\t(escaped)"
	}
	// Most values lack a final line break, so the diff marks that only if the other value has one.
	if !strings.HasSuffix(before, "\n") && !strings.HasSuffix(after, "\n") {
		if c.Action != create {
			before += "\n"
		}
		if c.Action != remove {
			after += "\n"
		}
	}
	// The library's first line repeats the labels.
	_, text, _ := bytes.Cut(diff.Diff(from, []byte(before), to, []byte(after)), []byte("\n"))
	return text
}

// label names one side of a key's diff. As in the output of Git, the side that lacks the key is /dev/null.
func label(side, key string, hasKey bool) string {
	if !hasKey {
		return "/dev/null"
	}
	return side + ":" + keytext.Escape([]byte(key))
}

func isBinary(value string) bool { return !utf8.ValidString(value) || strings.Contains(value, "\x00") }

// escapeLines escapes backslashes and unprintable characters, except for the line feeds.
func escapeLines(text string) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		lines[i] = keytext.Escape([]byte(line))
	}
	return strings.Join(lines, "\n")
}
