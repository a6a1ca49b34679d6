package rowstore

import (
	"bytes"

	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/segment"
)

// Location is the place of a revision's puts in the segments. It stays valid when segments are rewritten.
type Location struct {
	revision int64
	seq      uint64
}

// Locate returns the place of a revision's puts, if they can be read cheaply without the index. That is true of most
// revisions with few changes.
func (s *Store) Locate(revision int64) (Location, bool) {
	seq, ok := s.log.LocateShort(revision)
	return Location{revision, seq}, ok
}

// GetLocated returns the encoded key-value that a located revision has put for a user's key. That version must be the
// key's newest one at the given stamp. Unlike Get, it is no slower if the key has newer versions.
func (s *Store) GetLocated(key []byte, l Location, at engine.Stamp) ([]byte, error) {
	err := s.Err()
	if err != nil {
		return nil, err
	}
	r := s.takeReader()
	defer s.returnReader(r)
	var record segment.Record
	for r.Seek(l.seq); r.Next(&record) == nil && record.Revision <= l.revision; {
		if record.Revision != l.revision || record.Kind != row.PrefixKey || !bytes.Equal(record.Name, key) {
			continue
		}
		// A record has the revision of its predecessor if its own is lower, so only the value identifies the version.
		it, err := kv.Parse(record.Value)
		if err == nil && it.Mod == l.revision {
			return bytes.Clone(record.Value), nil
		}
	}
	value, _, err := s.GetReplaced(row.Key(key), at) // it also reports a failed read
	return value, err
}
