package longkey

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// windowBytes is how much of a key a rank holds.
const windowBytes = 32

func (h Head) iterate(walk Walk, opts engine.IterOptions, keptMax int) engine.Iterator {
	own := opts
	if len(opts.Lower) > int(h) {
		own.Lower = append(bytes.Clone(opts.Lower[:h]), 0)
	}
	if len(opts.Upper) > int(h) {
		own.Upper = behind(opts.Upper[:h])
	}
	return &iterator{Iterator: walk(own), walk: walk, headBytes: int(h), keptMax: keptMax, opts: opts}
}

// behind is a bound above all keys that share a head.
func behind(head []byte) []byte {
	return append(bytes.Clone(head), bytes.Repeat([]byte{0xff}, sha256.Size+1)...)
}

// iterator wraps the iterator of an index, and puts each group of long keys in order.
type iterator struct {
	engine.Iterator
	walk               Walk
	headBytes, keptMax int
	opts               engine.IterOptions

	row engine.Row
	// ahead is true if the wrapped iterator is at a row that was not taken yet, and ended if it has no more rows.
	ahead, ended bool
	head         []byte   // of the group
	group        []member // the keys of the group that are still to come
	// The rows of the current key that are still to come are either kept, or those of reread.
	kept   []engine.Row
	reread engine.Iterator
	err    error
}

// member is one key of a group.
type member struct {
	hash [sha256.Size]byte
	rows []engine.Row // nil if they are not kept
	rank rank
}

// rank orders a key without holding it, by the place at which it differs from a pivot key. Keys with equal ranks
// must be ranked again, with a pivot among them.
type rank struct {
	side   int    // the result of comparing the key with the pivot
	shared int    // the length of their common prefix
	window string // the key's bytes after that prefix
}

func rankOf(key, pivot []byte) rank {
	const stride = 256
	n, limit := 0, min(len(key), len(pivot))
	for n+stride <= limit && bytes.Equal(key[n:n+stride], pivot[n:n+stride]) {
		n += stride
	}
	for n < limit && key[n] == pivot[n] {
		n++
	}
	return rank{bytes.Compare(key[n:], pivot[n:]), n, string(key[n:min(len(key), n+windowBytes)])}
}

// compareMembers orders by rank. On each side of the pivot, the key that shares more with the pivot is closer to it.
func compareMembers(x, y member) int {
	a, b := &x.rank, &y.rank
	return cmp.Or(cmp.Compare(a.side, b.side), a.side*cmp.Compare(b.shared, a.shared), cmp.Compare(a.window, b.window))
}

// Next implements engine.Iterator.
func (i *iterator) Next() bool {
	for i.err == nil {
		switch {
		case len(i.kept) > 0:
			i.row, i.kept = i.kept[0], i.kept[1:]
			return true
		case i.reread != nil && i.reread.Next():
			i.row = i.reread.Row()
			return true
		case i.reread != nil:
			i.err = i.reread.Err()
			i.reread.Close()
			i.reread = nil
		case len(i.group) > 0:
			if i.kept = i.group[0].rows; i.kept == nil {
				i.reread = i.read(&i.group[0])
			}
			i.group = i.group[1:]
		case !i.peek():
			return false
		default:
			if i.row = i.Iterator.Row(); len(i.row.Key) <= i.headBytes {
				i.ahead = false
				return true
			}
			i.err = i.gather()
		}
	}
	return false
}

// peek reports whether the wrapped iterator has a row that was not taken yet.
func (i *iterator) peek() bool {
	if !i.ahead && !i.ended {
		i.ahead = i.Iterator.Next()
		i.ended = !i.ahead
	}
	return i.ahead
}

// gather takes the group that begins at the wrapped iterator's row, and sorts its keys within the bounds.
func (i *iterator) gather() error {
	var pivot, last []byte
	i.head, i.group = i.Iterator.Row().Key[:i.headBytes], nil
	for kept := 0; i.peek(); i.ahead = false {
		r := i.Iterator.Row()
		if len(r.Key) <= i.headBytes || !bytes.HasPrefix(r.Key, i.head) {
			break
		}
		if bytes.Compare(r.Key, i.opts.Lower) < 0 || i.opts.Upper != nil && bytes.Compare(r.Key, i.opts.Upper) >= 0 {
			continue
		}
		if pivot == nil {
			pivot = r.Key
		}
		if !bytes.Equal(r.Key, last) {
			i.group, last = append(i.group, member{hash: sha256.Sum256(r.Key[i.headBytes:]), rank: rankOf(r.Key, pivot)}), r.Key
		}
		m := &i.group[len(i.group)-1]
		if kept += len(r.Key) + len(r.Value); kept <= i.keptMax {
			m.rows = append(m.rows, r)
		} else {
			m.rows = nil
		}
	}
	if err := i.Iterator.Err(); err != nil {
		return err
	}
	return i.sort(i.group)
}

// sort puts ranked members in key order. Their order before is that of their hashes, so the pivots are random.
func (i *iterator) sort(members []member) error {
	slices.SortStableFunc(members, compareMembers)
	for n := 0; len(members) > 0; members = members[n:] {
		for n = 1; n < len(members) && members[n].rank == members[0].rank; {
			n++
		}
		if n == 1 || members[0].rank.side == 0 {
			continue
		}
		if err := i.rankAgain(members[:n]); err != nil {
			return err
		}
		if err := i.sort(members[:n]); err != nil {
			return err
		}
	}
	return nil
}

// rankAgain ranks members with the first of them as the pivot.
func (i *iterator) rankAgain(members []member) error {
	var pivot []byte
	for n := range members {
		m := &members[n]
		key, err := i.keyOf(m)
		if err != nil {
			return err
		}
		if pivot == nil {
			pivot = key
		}
		if m.rank = (rank{}); key != nil {
			m.rank = rankOf(key, pivot)
		}
	}
	return nil
}

// keyOf returns the key of a member, or nil if a purge has removed its rows.
func (i *iterator) keyOf(m *member) ([]byte, error) {
	if m.rows != nil {
		return m.rows[0].Key, nil
	}
	it := i.read(m)
	defer it.Close()
	if !it.Next() {
		return nil, it.Err()
	}
	return it.Row().Key, nil
}

// read returns the rows of a member from the index.
func (i *iterator) read(m *member) engine.Iterator {
	upper := slices.Concat(i.head, m.hash[:], []byte{0})
	return i.walk(engine.IterOptions{Lower: upper[:len(upper)-1], Upper: upper, At: i.opts.At, AllVersions: i.opts.AllVersions, KeysOnly: i.opts.KeysOnly})
}

// Close implements engine.Iterator.
func (i *iterator) Close() {
	if i.reread != nil {
		i.reread.Close()
	}
	i.kept, i.reread, i.group, i.ahead = nil, nil, nil, false
	i.Iterator.Close()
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
