package segment

import "sync"

// pooledBytesMax is the largest buffer that a batch keeps for its next use.
const pooledBytesMax = 4 * batchBytesMax

var batchPool = sync.Pool{New: func() any { return &batch{} }}

// batch holds consecutive blocks of a segment until they are written. The segment's writer adds records to it.
// One goroutine then finishes its blocks, while readers still copy the uncompressed records.
type batch struct {
	input  []byte // the blocks as they were added, each with room for its header
	blocks []batchBlock
	open   bool    // the last block takes more records
	last   numbers // of the last record in the open block

	finished int    // the number of blocks that finish has passed
	output   []byte // the finished blocks; empty while they are the same as in input

	// encoder is the one that a worker uses. The worker closes done, which is nil until the worker starts.
	encoder encoder
	done    chan struct{}
	// proposal is a better dictionary that the worker has found, or nil.
	proposal *proposal
}

// batchBlock is one block of a batch.
type batchBlock struct {
	start, end int  // in input
	largest    int  // the size of the largest value
	packed     bool // the block has arrived compressed, with its header
	plainBytes int  // the size of the block without compression
	size       int  // the size of the finished block
}

// fits reports whether a record belongs to the open block.
func (b *batch) fits(r *Record) bool {
	return b.open && fitsBlock(b.input[b.blocks[len(b.blocks)-1].start:], r)
}

// beginBlock adds an empty, open block.
func (b *batch) beginBlock() {
	b.blocks = append(b.blocks, batchBlock{start: len(b.input)})
	b.input = append(b.input, make([]byte, headerBytes)...)
	b.open, b.last = true, numbers{}
}

// add appends a record to the open block, and returns the record's encoded size.
func (b *batch) add(r *Record) int {
	before := len(b.input)
	b.input = appendRecord(b.input, r, b.last)
	b.last = r.numbers()
	block := &b.blocks[len(b.blocks)-1]
	block.end = len(b.input)
	block.plainBytes = block.end - block.start
	block.largest = max(block.largest, len(r.Value))
	return block.end - before
}

// addPacked appends a compressed block, given its size without compression.
func (b *batch) addPacked(stored []byte, plainBytes int) {
	start := len(b.input)
	b.input = append(b.input, stored...)
	b.blocks = append(b.blocks, batchBlock{start: start, end: len(b.input), packed: true, plainBytes: plainBytes})
	b.open = false
}

// copyBlock appends block i to buf in the form in which it was added. The header of an uncompressed block is zero,
// because a worker may be writing it.
func (b *batch) copyBlock(buf []byte, i int) []byte {
	block := &b.blocks[i]
	if block.packed {
		return append(buf, b.input[block.start:block.end]...)
	}
	buf = append(buf, make([]byte, headerBytes)...)
	return append(buf, b.input[block.start+headerBytes:block.end]...)
}

// finish gives all blocks their final form, so the last block must be complete. It may be called again after more
// blocks were added.
func (b *batch) finish(c *compressor, e encoder) {
	for ; b.finished < len(b.blocks); b.finished++ {
		block := &b.blocks[b.finished]
		if block.largest >= compressValueBytesMin {
			compressed := b.compress(block, c, e)
			if compressed {
				continue
			}
		}
		unchanged := b.input[block.start:block.end]
		block.size = len(unchanged)
		if !block.packed {
			fillHeader(unchanged, 0)
		}
		if len(b.output) > 0 {
			b.output = append(b.output, unchanged...)
		}
	}
}

// compress adds the compressed form of a block to the output. It returns false if that form is not worthwhile.
func (b *batch) compress(block *batchBlock, c *compressor, e encoder) bool {
	plain := b.input[block.start+headerBytes : block.end]
	if !c.promising(plain) {
		return false
	}
	before := len(b.output)
	if before == 0 {
		b.output = append(b.output, b.input[:block.start]...)
	}
	start := len(b.output)
	b.output = e.appendBlock(b.output, plain)
	block.size = len(b.output) - start
	c.noteAttempt(block.size-headerBytes, len(plain))
	if c.trainer != nil && b.proposal == nil {
		b.proposal = c.trainer.observe(plain, block.size-headerBytes, e.id)
	}
	if !worthwhile(block.size-headerBytes, len(plain)) {
		b.output = b.output[:before]
		return false
	}
	return true
}

// stored returns the finished blocks.
func (b *batch) stored() []byte {
	if len(b.output) > 0 || b.finished == 0 {
		return b.output
	}
	return b.input[:b.blocks[b.finished-1].end]
}

// release returns the batch to the pool, unless a large value has enlarged it.
func (b *batch) release() {
	if max(cap(b.input), cap(b.output)) > pooledBytesMax {
		return
	}
	*b = batch{input: b.input[:0], blocks: b.blocks[:0], output: b.output[:0]}
	batchPool.Put(b)
}
