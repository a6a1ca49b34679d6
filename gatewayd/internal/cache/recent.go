package cache

import (
	"bytes"
	"slices"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

// eventBytes is the memory of an event without its keys and values.
const eventBytes = 224

// recent holds the last revisions of all keys, without a gap.
type recent struct {
	revisions []*buspb.Revision
	before    int64 // the revision before revisions[0]
	bytes     int64
}

// reset forgets everything up to a revision.
func (r *recent) reset(revision int64) { *r = recent{before: revision} }

// add appends the next revision, and forgets the oldest ones beyond bytesMax.
func (r *recent) add(next *buspb.Revision, bytesMax int64) {
	r.revisions = append(r.revisions, next)
	r.bytes += weight(next)
	for r.bytes > bytesMax {
		r.bytes -= weight(r.revisions[0])
		r.revisions[0] = nil
		r.revisions = r.revisions[1:]
		r.before++
	}
}

func weight(r *buspb.Revision) (bytes int64) {
	for _, e := range r.Events {
		bytes += int64(len(e.Key)+len(e.Kv)+len(e.PrevKv)) + eventBytes
	}
	return bytes
}

// after returns the revisions after a given one. It returns false if some of them are forgotten.
func (r *recent) after(revision int64) ([]*buspb.Revision, bool) {
	skipped := revision - r.before
	if skipped < 0 || skipped > int64(len(r.revisions)) {
		return nil, false
	}
	return r.revisions[skipped:], true
}

// change gives a key another version. An empty version means that the key does not exist.
type change struct {
	key, version []byte
}

// changesIn returns one change for each key of a span that the revisions have written, in the order of the keys. The changes
// undo the revisions, or else repeat them.
func changesIn(revisions []*buspb.Revision, s kv.Span, undo bool) []change {
	var all []change
	for _, r := range revisions {
		for _, e := range r.Events {
			switch {
			case !s.Contains(e.Key):
			case undo:
				all = append(all, change{e.Key, e.PrevKv})
			case e.Delete:
				all = append(all, change{key: e.Key})
			default:
				all = append(all, change{e.Key, e.Kv})
			}
		}
	}
	if !undo {
		slices.Reverse(all)
	}
	slices.SortStableFunc(all, func(a, b change) int { return bytes.Compare(a.key, b.key) })
	return slices.CompactFunc(all, func(a, b change) bool { return bytes.Equal(a.key, b.key) })
}

// patch returns ordered items after some changes. It does not modify items. parse decodes the changed versions.
func patch(items []keyspace.Item, changes []change, parse func([]byte) (keyspace.Item, error)) ([]keyspace.Item, error) {
	if len(changes) == 0 {
		return items, nil
	}
	patched := make([]keyspace.Item, 0, len(items)+len(changes))
	for _, c := range changes {
		unchanged := search(items, string(c.key))
		patched = append(patched, items[:unchanged]...)
		items = items[unchanged:]
		if len(items) > 0 && bytes.Equal(items[0].Key, c.key) {
			items = items[1:]
		}
		if len(c.version) == 0 {
			continue
		}
		it, err := parse(c.version)
		if err != nil {
			return nil, err
		}
		patched = append(patched, it)
	}
	return append(patched, items...), nil
}
