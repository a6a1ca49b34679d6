package keyspace

import "unsafe"

const (
	slabEntries = 1024
	// packedKeyBytesMax is the longest key in a slab's block of keys. A longer key has its own allocation.
	packedKeyBytesMax = 1 << 10
	// spareKeyBytesMin is the least free space of a block of keys after it was packed.
	spareKeyBytesMin = 4 << 10
)

// slab holds consecutive entries and their keys, in memory that the garbage collector need not scan.
type slab struct {
	entries *[slabEntries]entry
	// keys has the short keys. Written bytes never change: pack moves the keys to a new block.
	keys     []byte
	keyBytes int // of the keys in use
	longKeys map[id]string
	// values is nil in a keyspace with a value cache.
	values *[slabEntries]string
}

func newSlab() *slab {
	s := &slab{}
	if memory := allocate(s, int(unsafe.Sizeof(*s.entries))); memory != nil {
		s.entries = (*[slabEntries]entry)(unsafe.Pointer(unsafe.SliceData(memory)))
	} else {
		s.entries = new([slabEntries]entry)
	}
	return s
}

// key returns the key of an entry. A caller that keeps a short key must copy it, or the whole block stays in memory.
func (s *slab) key(e *entry) string {
	if e.keyLength > packedKeyBytesMax {
		return s.longKeys[e.id]
	}
	return text(s.keys[e.keyOffset:][:e.keyLength])
}

// setKey copies the key of a new entry.
func (s *slab) setKey(e *entry, key []byte) {
	if len(key) > packedKeyBytesMax {
		if s.longKeys == nil {
			s.longKeys = make(map[id]string)
		}
		s.longKeys[e.id], e.keyLength = string(key), packedKeyBytesMax+1
		return
	}
	if len(key) > cap(s.keys)-len(s.keys) {
		s.pack()
	}
	e.keyOffset, e.keyLength = uint32(len(s.keys)), uint32(len(key))
	s.keys = append(s.keys, key...)
	s.keyBytes += len(key)
}

// clear frees the key of an entry, and empties the entry.
func (s *slab) clear(e *entry) {
	if e.keyLength > packedKeyBytesMax {
		delete(s.longKeys, e.id)
	} else {
		s.keyBytes -= int(e.keyLength)
	}
	*e = entry{}
	if cap(s.keys) > 2*(s.keyBytes+spareKeyBytesMin) {
		s.pack()
	}
}

// pack moves the short keys to a new block that has room for more.
func (s *slab) pack() {
	keys := make([]byte, 0, s.keyBytes+max(s.keyBytes/8, spareKeyBytesMin))
	for i := range s.entries {
		if e := &s.entries[i]; e.keyLength > 0 && e.keyLength <= packedKeyBytesMax {
			key := s.key(e)
			e.keyOffset = uint32(len(keys))
			keys = append(keys, key...)
		} else {
			e.keyOffset = 0
		}
	}
	s.keys = keys
}

func (s *slab) value(e *entry) string {
	if s.values == nil {
		return ""
	}
	return s.values[e.id%slabEntries]
}

// setValue keeps the memory of a value.
func (s *slab) setValue(e *entry, value string) {
	if s.values == nil {
		s.values = new([slabEntries]string)
	}
	s.values[e.id%slabEntries] = value
}
