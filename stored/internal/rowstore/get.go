package rowstore

import (
	"bytes"
	"cmp"
	"errors"
	"hash/maphash"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/segment"
)

// pooledBytesMax is the largest buffer that a segment reader keeps between two reads.
const pooledBytesMax = 64 << 10

func (s *Store) takeReader() *segment.Reader {
	if r, ok := s.readers.Get().(*segment.Reader); ok {
		return r
	}
	return s.log.NewReader()
}

// isReused reports whether returnReader passes a reader, and the memory of its last record, on to other reads.
func isReused(r *segment.Reader) bool { return r.BufferBytes() <= pooledBytesMax }

func (s *Store) returnReader(r *segment.Reader) {
	if isReused(r) {
		s.readers.Put(r)
	}
}

// Get returns the newest version of key at or below a stamp, and the stamp of that version. It
// returns engine.ErrNotFound if there is none, or if the version is a tombstone.
func (s *Store) Get(key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	return s.GetInto(nil, key, at)
}

// GetInto is Get, but the value may use the memory of buf.
func (s *Store) GetInto(buf, key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	if err := s.Err(); err != nil {
		return nil, 0, err
	}
	value, stamp, err := s.getNewest(buf, key, at)
	if errors.Is(err, errNotNewest) {
		return s.GetReplaced(key, at)
	}
	if at < s.floors.Load().of(key) { // after the read, which a purge may have overtaken
		return nil, 0, ErrPurged
	}
	return value, stamp, err
}

// errNotNewest means that the write buffers and the lookup table cannot answer a Get.
var errNotNewest = errors.New("rowstore: the version is not the newest one")

func (s *Store) getNewest(buf, key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	if isHistory(key) {
		return nil, 0, errNotNewest
	}
	short := s.head.Short(key)
	v, hash := s.view.Load(), maphash.Bytes(s.seed, short)
	for _, b := range v.buffers {
		switch e := b.newest(hash); {
		case e == nil:
		case e.stamp > at || !bytes.Equal(e.key, short):
			return nil, 0, errNotNewest
		case e.size == 0:
			return nil, 0, engine.ErrNotFound
		default:
			return s.readVersion(buf, e.seq, key, at)
		}
	}
	found, err := s.lookUp(v, short, hash)
	switch {
	case err != nil:
		return nil, 0, err
	case !found.exists && at >= found.deleted:
		return nil, 0, engine.ErrNotFound
	case !found.exists:
		return nil, 0, errNotNewest
	}
	return s.readVersion(buf, found.seq, key, at)
}

// lookUp finds a key in the lookup table of its block, which it makes if necessary.
func (s *Store) lookUp(v *view, key []byte, hash uint64) (lookupResult, error) {
	i := v.find(before(key, allStamps))
	b := v.blocks[i]
	if found, ok := b.lookup.find(b, hash); ok {
		return found, nil
	}
	entries, err := s.verifyCurrent(v, i)
	if errors.Is(err, errStale) {
		err = errNotNewest
	}
	if err != nil {
		return lookupResult{}, err
	}
	s.makeLookup(b, entries)
	defer s.evictLookups()
	if found, ok := b.lookup.find(b, hash); ok {
		return found, nil
	}
	return lookupResult{}, errNotNewest // another reader has evicted the table
}

// readVersion returns the value at an address if it is a version of key at or below a stamp. It may use the memory of buf.
func (s *Store) readVersion(buf []byte, seq uint64, key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	r := s.takeReader()
	defer s.returnReader(r)
	var record segment.Record
	err := r.Read(seq, &record)
	if errors.Is(err, segment.ErrMissing) || err == nil && (!hasKey(&record, key) || engine.Stamp(record.Stamp) > at) {
		return nil, 0, errNotNewest
	}
	if err != nil {
		return nil, 0, s.Report(err)
	}
	if !isReused(r) {
		return record.Value, engine.Stamp(record.Stamp), nil
	}
	return append(buf[:0], record.Value...), engine.Stamp(record.Stamp), nil
}

// GetReplaced is Get for a key that probably has a newer version, which it does not read.
func (s *Store) GetReplaced(key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	short := s.head.Short(key)
	it := s.walk(engine.IterOptions{Lower: short, Upper: successor(short), At: at})
	defer it.Close()
	found := it.Next() && len(it.Row().Value) > 0
	switch {
	case at < s.floors.Load().of(key): // after the read, which a purge may have overtaken
		return nil, 0, ErrPurged
	case !found:
		return nil, 0, cmp.Or(it.Err(), engine.ErrNotFound)
	}
	return it.Row().Value, it.Row().Stamp, nil
}

// GetUnverified returns some version of key at or below a stamp, or nil. It is faster than GetReplaced if the key's
// block is not cached. The value is intact, but only the engine vouches that it is the newest such version, so the
// caller must be able to recognize the right one.
func (s *Store) GetUnverified(key []byte, at engine.Stamp) (value []byte) {
	short := s.head.Short(key)
	for _, b := range s.view.Load().buffers {
		if e, ok := b.first(before(short, at)); ok && bytes.Equal(e.key, short) {
			value, _, _ = s.readVersion(nil, e.seq, key, at)
			return value
		}
	}
	var e entry
	ok := false
	_ = s.withIndex(func(index engine.Engine) error { // the caller falls back to Get, which reports errors
		raw, _, err := engine.Get(index, short, at)
		e, ok = decodeEntry(engine.Row{Value: raw})
		return err
	})
	if ok {
		value, _, _ = s.readVersion(nil, e.seq, key, at)
	}
	return value
}

func hasKey(r *segment.Record, key []byte) bool {
	return len(key) > 0 && r.Kind == key[0] && bytes.Equal(r.Name, key[1:])
}

func keyOf(r *segment.Record) []byte {
	return append(append(make([]byte, 0, 1+len(r.Name)), r.Kind), r.Name...)
}

func isHistory(key []byte) bool { return len(key) > 0 && key[0] == row.PrefixHistory }
