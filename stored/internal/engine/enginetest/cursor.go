package enginetest

import (
	"fmt"
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// cursorResumes checks that a Cursor returns the rows of an iterator wherever it is paused.
func cursorResumes(t *testing.T, d Disk) {
	e := d.Open(t)
	defer mustClose(t, e)
	mustCommit(t, e, 0, row("a", "0", 0))
	for s := engine.Stamp(1); s <= 4; s++ {
		mustCommit(t, e, s, row("a", "1", s), row("a\x00", "2", s), row(fmt.Sprint("b", s), "3", s), row("c", "", s))
	}
	for _, opts := range []engine.IterOptions{
		{At: 3},
		{At: 3, AllVersions: true},
		{At: 4, AllVersions: true, Lower: []byte("a\x00"), Upper: []byte("b2\x00")},
	} {
		want := drain(t, e.Iterate(opts), func(int) {})
		for every := 1; every <= 3; every++ {
			c := engine.NewCursor(e, opts)
			got := drain(t, c, func(n int) {
				if n%every == 0 {
					c.Pause()
				}
			})
			if len(want) == 0 || !slices.Equal(got, want) {
				t.Errorf("%+v, paused every %d rows:\n got %q\nwant %q", opts, every, got, want)
			}
		}
	}
}

// drain returns all rows as text, and calls between with the number of rows after each.
func drain(t *testing.T, it engine.Iterator, between func(n int)) (rows []string) {
	t.Helper()
	defer it.Close()
	for it.Next() {
		between(len(rows) + 1)
		r := it.Row()
		rows = append(rows, fmt.Sprintf("%s@%d=%s", r.Key, r.Stamp, r.Value))
	}
	if err := it.Err(); err != nil {
		t.Fatal(err)
	}
	return rows
}
