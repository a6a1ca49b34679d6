package segment

import "sort"

// shortRevisionBlocks is the number of blocks that a short revision may touch. One long value already needs three: its own
// block, the block of its history row, and the block that shows the next revision.
const shortRevisionBlocks = 3

// LocateShort returns a sequence number from which a Reader finds all records of a revision within a few blocks. It reads
// no block. It returns false for a longer revision, near the end of a segment, and after any error.
func (l *Log) LocateShort(revision int64) (seq uint64, ok bool) {
	files := *l.files.Load()
	n := sort.Search(len(files), func(i int) bool { return files[i].describe().Revision >= revision })
	if n == len(files) || files[n].lockForReading() != nil {
		return 0, false
	}
	defer files[n].mu.RUnlock()
	blocks := files[n].blocks
	first := sort.Search(len(blocks), func(i int) bool { return blocks[i].revision >= revision })
	last := first + shortRevisionBlocks - 1
	if last >= len(blocks) || blocks[last].revision == revision {
		return 0, false
	}
	return blocks[first].seq, true
}
