package rowstore

import (
	"bytes"
	"errors"
	"io"
	"math"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/segment"
)

// History reads history rows sequentially from the segments. Revisions below the compact revision may
// be missing, so the caller checks that it is not behind a compaction.
type History struct {
	store  *Store
	reader *segment.Reader
	opts   engine.IterOptions
	row    engine.Row
	err    error

	// want selects the keys whose values are kept. values has them for the current stamp, whose
	// key rows precede its history rows.
	want   func(key []byte) bool
	values map[string][]byte
	stamp  uint64
	last   uint64 // the revision at which Store.History ends
}

var _ engine.Iterator = (*History)(nil)

// History returns the history rows of the revisions from first through last. History.Value returns the
// values of the user's keys that want accepts.
func (s *Store) History(first, last int64, want func(key []byte) bool) *History {
	h := s.iterateHistory(engine.IterOptions{Lower: row.HistoryKey(first), Upper: row.HistoryKey(last + 1), At: allStamps})
	h.want, h.values, h.last = want, make(map[string][]byte), uint64(last)
	return h
}

func (s *Store) iterateHistory(opts engine.IterOptions) *History {
	h := &History{store: s, reader: s.takeReader(), opts: opts}
	var first [9]byte
	copy(first[:], opts.Lower)
	if h.err = s.Err(); h.err == nil {
		h.err = s.Report(h.reader.SeekRevision(int64(row.Number(first[:]))))
	}
	return h
}

// Next implements engine.Iterator.
func (h *History) Next() bool {
	found, _ := h.NextWithin(math.MaxInt)
	return found
}

// NextWithin is like Next, but reads at most the given number of records. If it has paused for that reason, the next call
// continues. One large revision can have millions of records before its history row.
func (h *History) NextWithin(records int) (found, paused bool) {
	var r segment.Record
	for ; h.err == nil && h.reader != nil; records-- {
		if records == 0 {
			return false, true
		}
		if err := h.reader.Next(&r); errors.Is(err, io.EOF) || err == nil && engine.Stamp(r.Stamp) > h.opts.At {
			break
		} else if err != nil {
			h.err = h.store.Report(err)
			break
		}
		if r.Stamp != h.stamp {
			if h.row.Key != nil && row.Number(h.row.Key) == h.last {
				break // the records up to the next revision may be many
			}
			h.stamp = r.Stamp
			clear(h.values)
		}
		if r.Kind == row.PrefixKey && len(r.Value) > 0 && h.want != nil && h.want(r.Name) {
			h.values[string(r.Name)] = bytes.Clone(r.Value)
		}
		if r.Kind != row.PrefixHistory || bytes.Compare(r.Name, h.opts.Lower[1:]) < 0 {
			continue
		}
		key := keyOf(&r)
		if h.opts.Upper != nil && bytes.Compare(key, h.opts.Upper) >= 0 {
			break
		}
		h.row = engine.Row{Key: key, Value: bytes.Clone(r.Value), Stamp: engine.Stamp(r.Stamp)}
		return true, false
	}
	h.Close()
	return false, false
}

// Row implements engine.Iterator.
func (h *History) Row() engine.Row { return h.row }

// Value returns the encoded key-value that the current revision has put, or nil.
func (h *History) Value(key []byte) []byte { return h.values[string(key)] }

// Err implements engine.Iterator.
func (h *History) Err() error { return h.err }

// Close implements engine.Iterator.
func (h *History) Close() {
	if h.reader != nil {
		h.store.returnReader(h.reader)
		h.reader = nil
	}
}
