package rowstore

import (
	"math/bits"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/segment"
)

// liveSet holds the sequence numbers of the records of one segment that the index needs. It is a bitmap,
// unless rewrites have left so few of the segment's numbers that a list is smaller.
type liveSet struct {
	first        uint64
	bitmap, list []uint64
	// records is set by finish. bytes estimates their uncompressed size.
	records, bytes int64
}

// liveSetWords returns the memory of a segment's set in words of 8 bytes.
func liveSetWords(info segment.Info) int64 {
	return min(int64((info.Next-info.First+63)/64), info.Records)
}

func newLiveSet(info segment.Info) liveSet {
	if words := liveSetWords(info); words < info.Records {
		return liveSet{first: info.First, bitmap: make([]uint64, words)}
	}
	return liveSet{first: info.First, list: make([]uint64, 0, info.Records)}
}

// add accepts numbers in any order, also repeatedly.
func (s *liveSet) add(seq uint64) {
	if i := seq - s.first; s.bitmap != nil {
		s.bitmap[i/64] |= 1 << (i % 64)
	} else {
		s.list = append(s.list, seq)
	}
}

// finish must be called between the last add and the first has.
func (s *liveSet) finish() {
	slices.Sort(s.list)
	s.list = slices.Compact(s.list)
	s.records = int64(len(s.list))
	for _, word := range s.bitmap {
		s.records += int64(bits.OnesCount64(word))
	}
}

func (s *liveSet) has(seq uint64) bool {
	if i := seq - s.first; s.bitmap != nil {
		return s.bitmap[i/64]&(1<<(i%64)) != 0
	}
	_, found := slices.BinarySearch(s.list, seq)
	return found
}
