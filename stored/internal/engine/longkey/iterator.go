package longkey

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

func (l limits) iterate(walk Walk, opts engine.IterOptions) engine.Iterator {
	own := opts
	if len(opts.Lower) > l.head {
		own.Lower = append(bytes.Clone(opts.Lower[:l.head]), 0)
	}
	if len(opts.Upper) > l.head {
		own.Upper = behind(opts.Upper[:l.head])
	}
	return &iterator{Iterator: walk(own), walk: walk, limits: l, opts: opts}
}

// behind is a bound above all keys that share a head.
func behind(head []byte) []byte {
	const hash = 32
	return append(bytes.Clone(head), bytes.Repeat([]byte{0xff}, hash+1)...)
}

// iterator is the index's, with what shares a head put in order.
type iterator struct {
	engine.Iterator
	walk   Walk
	limits limits
	opts   engine.IterOptions

	row  engine.Row
	head []byte // that was come to last
	// group is what shares it and comes next; more tells that others follow.
	group []engine.Row
	more  bool
	err   error
}

// Next implements engine.Iterator.
func (i *iterator) Next() bool {
	for i.err == nil {
		if len(i.group) == 0 && i.more {
			i.err = i.gather()
			continue
		}
		if len(i.group) > 0 {
			i.row, i.group = i.group[0], i.group[1:]
			return true
		}
		if !i.Iterator.Next() {
			return false
		}
		row := i.Iterator.Row()
		if len(row.Key) <= i.limits.head {
			i.row = row
			return true
		}
		if head := row.Key[:i.limits.head]; !bytes.Equal(head, i.head) {
			i.head, i.row, i.more = head, engine.Row{}, true
		}
	}
	return false
}

// gather finds the rows that come next among those that share the head.
func (i *iterator) gather() error {
	i.more = false
	it := i.walk(engine.IterOptions{
		Lower: append(bytes.Clone(i.head), 0), Upper: behind(i.head), At: i.opts.At, AllVersions: i.opts.AllVersions, KeysOnly: i.opts.KeysOnly,
	})
	defer it.Close()
	var last engine.Row // to be kept, once there is more
	size := 0
	for it.Next() {
		row := it.Row()
		if !i.toCome(&row) || i.more && i.compare(last, row) < 0 {
			continue
		}
		i.group = append(i.group, row)
		if size += len(row.Key) + len(row.Value); size > 2*i.limits.group {
			size = i.keep(i.limits.group)
			last = i.group[len(i.group)-1]
		}
	}
	i.sort()
	return it.Err()
}

// toCome tells whether a row is in the range and behind the one that was returned last.
func (i *iterator) toCome(r *engine.Row) bool {
	return bytes.Compare(r.Key, i.opts.Lower) >= 0 && (i.opts.Upper == nil || bytes.Compare(r.Key, i.opts.Upper) < 0) &&
		(i.row.Key == nil || i.compare(i.row, *r) < 0)
}

// keep gives up all but the first rows of about that many bytes, and returns how many
// those have.
func (i *iterator) keep(most int) int {
	i.sort()
	size := 0
	for n, r := range i.group {
		if size += len(r.Key) + len(r.Value); size >= most {
			i.more = i.more || n+1 < len(i.group)
			clear(i.group[n+1:])
			i.group = i.group[:n+1]
			break
		}
	}
	return size
}

func (i *iterator) sort() { slices.SortFunc(i.group, i.compare) }

func (i *iterator) compare(a, b engine.Row) int {
	if c := bytes.Compare(a.Key, b.Key); c != 0 {
		if i.opts.Reverse {
			return -c
		}
		return c
	}
	return cmp.Compare(b.Stamp, a.Stamp)
}

// Row implements engine.Iterator.
func (i *iterator) Row() engine.Row { return i.row }

// Err implements engine.Iterator.
func (i *iterator) Err() error {
	if i.err != nil {
		return i.err
	}
	return i.Iterator.Err()
}
