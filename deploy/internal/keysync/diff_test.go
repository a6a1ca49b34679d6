package keysync

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/services/lib/keyfile"
)

func TestUnified(t *testing.T) {
	const (
		labels  = "--- cluster:/k\n+++ file:/k\n"
		escaped = "--- cluster:/k\n+++ file:/k\t(escaped)\n"
	)
	for _, c := range []struct {
		action              action
		before, after, want string
	}{
		{update, "a", "b", labels + "@@ -1,1 +1,1 @@\n-a\n+b\n"},
		{update, "a", "a\n", labels + "@@ -1,1 +1,1 @@\n-a\n\\ No newline at end of file\n+a\n"},
		{update, "", "\n", labels + "@@ -0,0 +1,1 @@\n+\n"},
		{update, "1\n2\n3\n4\n\ta\\\n", "1\n2\n3\n4\n\tb\n", labels + "@@ -2,4 +2,4 @@\n 2\n 3\n 4\n-\ta\\\n+\tb\n"},
		{create, "", "", "--- /dev/null\n+++ file:/k\n@@ -0,0 +1,1 @@\n+\n"},
		{remove, "", "", "--- cluster:/k\n+++ /dev/null\n@@ -1,1 +0,0 @@\n-\n"},
		{update, "a\r\n", "a\n", escaped + "@@ -1,1 +1,1 @@\n-a\\r\n+a\n"},
		{update, "\x1b[2J\u202e", `\x1b[2J\u202e`, escaped + "@@ -1,1 +1,1 @@\n" + `-\x1b[2J\u202e` + "\n" + `+\\x1b[2J\\u202e` + "\n"},
		{update, "\xff", "a", "Binary values cluster:/k and file:/k differ\n"},
		{create, "", "a\x00", "Binary values /dev/null and file:/k differ\n"},
		{update, "a", strings.Repeat("\n", diffValueBytesMax+1), "Values cluster:/k and file:/k differ, and are too large to show\n"},
	} {
		got := string(change{Action: c.action, Key: "/k", Value: []byte(c.after)}.unified(c.before))
		if got != c.want {
			t.Errorf("%s from %.50q to %.50q: got %.200q, want %q", c.action, c.before, c.after, got, c.want)
		}
	}
	got := string(change{Action: create, Key: "\x1b[2J\n"}.unified(""))
	if !strings.Contains(got, `+++ file:\x1b[2J\n`+"\n@@") {
		t.Errorf("the key is not escaped in %q", got)
	}
}

// A search for the shortest diff would take quadratic time for these values, and exceed the test's timeout.
func TestUnifiedOfTheLargestValues(t *testing.T) {
	if testing.Short() {
		t.Skip("has values of megabytes")
	}
	var lines []string
	for i := range diffValueBytesMax / 7 {
		lines = append(lines, fmt.Sprintf("%06d\n", i))
	}
	before := strings.Join(lines, "")
	slices.Reverse(lines)
	got := string(change{Action: update, Key: "/k", Value: []byte(strings.Join(lines, ""))}.unified(before))
	if removed := strings.Count(got, "\n-"); removed != len(lines)-1 {
		t.Errorf("the diff removes %d of %d lines", removed, len(lines))
	}
}

func TestDiffHasTheScopeOfAnImport(t *testing.T) {
	f := newFixture(t)
	entries := numbered(4, 1)
	f.put(entries[0].Key, entries[0].Value)
	f.put(entries[1].Key, "old")
	f.putLeased(entries[2].Key)
	f.putLeased("/a/lock")
	f.put("/a/surplus", "")
	revision := f.put("/b", "")
	for prune, want := range map[string]int{"": 2, "/a/": 3, "/a/ /a/": 3, "/a/s /a/ /a/0": 3, "/b /a/": 4, "/a/ / /b": 4} {
		var out, warnings strings.Builder
		got, err := Diff(t.Context(), f.client, entries, strings.Fields(prune), &out, &warnings)
		if err != nil || got != want || strings.Count(out.String(), "\n+++ ") != want || !strings.Contains(warnings.String(), `skip "/a/0002"`) {
			t.Errorf("with the prefix %q, got %d keys, %q and %q: %v", prune, got, &out, &warnings, err)
		}
	}
	if f.all().Header.Revision != revision {
		t.Error("the diff has changed the cluster")
	}
	f.expect(entries, "/a/", Counts{Create: 1, Update: 1, Delete: 1, Equal: 1, Skip: 2}, 1)
	got, err := Diff(t.Context(), f.client, entries, []string{"/a/"}, io.Discard, io.Discard)
	if err != nil || got != 0 {
		t.Errorf("after the import, %d keys differ: %v", got, err)
	}
}

func TestDiffReadsOneRevision(t *testing.T) {
	f := newFixture(t)
	entries := numbered(3*batchOpsMax, 1)
	_, err := f.load(entries[1:], "")
	f.must(err)
	got, err := Diff(t.Context(), f.client, entries, []string{"/a/"}, writerFunc(func([]byte) {
		f.put(entries[len(entries)-1].Key, "later")
		f.put("/a/later", "")
	}), io.Discard)
	if err != nil || got != 1 {
		t.Errorf("%d keys differ, want only the first: %v", got, err)
	}
	compact := writerFunc(func([]byte) {
		_, err := f.other.Compact(t.Context(), f.put("/b", ""))
		f.must(err)
	})
	for prune, entries := range map[string][]keyfile.Entry{"": entries, "/a/": entries[:1]} {
		_, err = Diff(t.Context(), f.client, entries, strings.Fields(prune), compact, io.Discard)
		if !errors.Is(err, rpctypes.ErrCompacted) {
			t.Errorf("after a compaction, got %v with the prefix %q", err, prune)
		}
	}
}

func TestDiffOfValuesThatExceedOneResponse(t *testing.T) {
	if testing.Short() {
		t.Skip("has values of megabytes")
	}
	f := newFixture(t)
	f.expect(numbered(9, 1<<20), "", Counts{Create: 9}, 9)
	got, err := Diff(t.Context(), f.client, numbered(9, 1), nil, io.Discard, io.Discard)
	if err != nil || got != 9 {
		t.Errorf("%d keys differ: %v", got, err)
	}
}
