package segment

import (
	"fmt"
	"math"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

const (
	// batchBytes is the uncompressed size at which a batch goes to a goroutine of its own.
	batchBytes = 256 << 10
	// runningBytesMax limits the uncompressed size of the running batches, and thereby their number.
	runningBytesMax = 16 * batchBytes
	// batchesPerTraining is how many batches pass for each one that the trainer sees, once the log has a
	// dictionary. The trainer's trials do not run in parallel.
	batchesPerTraining = 4
)

// Loader appends many records faster than Log.Append, because it compresses blocks on all cores. A record can be
// read or marked only after Flush. Nothing else may append to the log or rewrite it. A Loader is not safe for
// concurrent use, and needs no closing. After an error, the caller must close the log.
type Loader struct {
	// SavedBytes grows by what compression saves in the blocks that the Loader passes to the log. The caller may reset it.
	SavedBytes int64

	log *Log
	end numbers // the lowest numbers that the next record may have

	open         *batch   // takes the next record
	running      []*batch // oldest first
	runningBytes int
	written      int      // counts batches
	free         []*batch // have been written, and lend their memory to the next batches

	plain    []byte // the decompressed form of a packed block
	encoders map[dictionaryID]encoder
}

// NewLoader returns a Loader that continues the log.
func (l *Log) NewLoader() *Loader {
	l.appendMu.Lock()
	defer l.appendMu.Unlock()
	return &Loader{log: l, end: numbers{l.end.Next, l.end.Stamp, l.end.Revision}, open: &batch{}, encoders: map[dictionaryID]encoder{}}
}

// Append is like Log.Append. It does not keep the record's bytes.
func (w *Loader) Append(r *Record) error {
	r.Seq, r.Revision = w.end.seq, max(r.Revision, w.end.revision)
	if err := w.admit(r); err != nil {
		return err
	}
	return w.add(r)
}

// admit returns an error unless a record may follow the previous one.
func (w *Loader) admit(r *Record) error {
	if r.Seq < w.end.seq || r.Seq > math.MaxInt64 || r.Stamp < w.end.stamp || r.Revision < w.end.revision {
		return fmt.Errorf("%w: record %d of stamp %d and revision %d is out of order", engine.ErrCorrupt, r.Seq, r.Stamp, r.Revision)
	}
	w.end = numbers{r.Seq + 1, r.Stamp, r.Revision}
	return nil
}

// add takes an admitted record. A small record goes directly to the log, unless earlier records wait.
func (w *Loader) add(r *Record) error {
	if len(r.Value) < compressValueBytesMin && len(w.open.blocks) == 0 && len(w.running) == 0 {
		return w.log.appendNumbered(r)
	}
	if len(w.open.plain) >= batchBytes && !w.open.fits(r) {
		if err := w.start(); err != nil {
			return err
		}
	}
	w.open.add(r)
	return nil
}

// start compresses the open batch in the background. It then writes the oldest batches until the others are
// within their limit.
func (w *Loader) start() error {
	b := w.open
	w.log.appendMu.Lock()
	b.compressor.encoder = w.log.compressor.encoder
	w.log.appendMu.Unlock()
	b.done = make(chan struct{})
	go b.compress()
	w.running, w.runningBytes, w.open = append(w.running, b), w.runningBytes+len(b.plain), &batch{}
	if n := len(w.free); n > 0 {
		w.open, w.free = w.free[n-1], w.free[:n-1]
	}
	for w.runningBytes > runningBytesMax {
		if err := w.writeOldest(); err != nil {
			return err
		}
	}
	return nil
}

// writeOldest waits for the oldest running batch and appends its blocks.
func (w *Loader) writeOldest() error {
	b := w.running[0]
	<-b.done
	w.running, w.runningBytes = slices.Delete(w.running, 0, 1), w.runningBytes-len(b.plain)
	w.written++
	id := b.compressor.encoder.id
	for _, block := range b.blocks {
		plain := b.payload(block)
		if err := w.appendBlock(block.stored, plain); err != nil {
			return err
		}
		if block.tried == 0 || id != 0 && w.written%batchesPerTraining != 0 {
			continue
		}
		if err := w.log.train(plain, block.tried, id); err != nil {
			return err
		}
	}
	b.reset()
	w.free = append(w.free, b)
	return nil
}

func (w *Loader) appendBlock(stored, plain []byte) error {
	w.SavedBytes += int64(headerBytes + len(plain) - len(stored))
	return w.log.appendBlock(stored, plain)
}

// Flush passes all records to the log. The records of the open batch go there one by one, so that frequent
// calls do not make small blocks.
func (w *Loader) Flush() error {
	for len(w.running) > 0 {
		if err := w.writeOldest(); err != nil {
			return err
		}
	}
	defer w.open.reset()
	for _, block := range w.open.blocks {
		if err := eachRecord(w.open.payload(block), w.log.appendNumbered); err != nil {
			return err
		}
	}
	return nil
}

// train shows the trainer a payload that a batch has compressed to the given size with a dictionary. The size is
// of no use if the log has changed its dictionary since the batch started.
func (l *Log) train(plain []byte, compressed int, id dictionaryID) error {
	l.appendMu.Lock()
	defer l.appendMu.Unlock()
	if c := &l.compressor; id == c.encoder.id {
		return c.trainer.observe(plain, compressed, &c.encoder)
	}
	return nil
}

// batch holds consecutive blocks that one goroutine compresses.
type batch struct {
	plain  []byte // the blocks, each with room for its header
	blocks []batchBlock
	last   numbers // of the last record

	compressor compressor // has no trainer
	compressed []byte     // memory for the compressed blocks
	done       chan struct{}
}

type batchBlock struct {
	start, end int // in plain
	largest    int // the size of the largest value

	// compress sets the finished block, and the size of the compressed payload if it has made an attempt.
	stored []byte
	tried  int
}

func (b *batch) payload(block batchBlock) []byte { return b.plain[block.start+headerBytes : block.end] }

// fits reports whether a record belongs to the last block.
func (b *batch) fits(r *Record) bool {
	return len(b.blocks) > 0 && fitsBlock(b.plain[b.blocks[len(b.blocks)-1].start:], r)
}

func (b *batch) add(r *Record) {
	if !b.fits(r) {
		b.blocks, b.last = append(b.blocks, batchBlock{start: len(b.plain)}), numbers{}
		b.plain = append(b.plain, make([]byte, headerBytes)...)
	}
	b.plain, b.last = appendRecord(b.plain, r, b.last), r.numbers()
	block := &b.blocks[len(b.blocks)-1]
	block.end, block.largest = len(b.plain), max(block.largest, len(r.Value))
}

// compress finishes all blocks and closes done.
func (b *batch) compress() {
	defer close(b.done)
	for i := range b.blocks {
		block := &b.blocks[i]
		var payload []byte
		plain := b.payload(*block)
		if block.largest >= compressValueBytesMin {
			payload = b.compressor.try(plain)
		}
		if block.tried = len(payload); payload == nil || !worthwhile(len(payload), len(plain)) {
			block.stored = b.plain[block.start:block.end]
			fillHeader(block.stored, 0)
			continue
		}
		start := len(b.compressed)
		b.compressed = append(append(b.compressed, make([]byte, headerBytes)...), payload...)
		block.stored = b.compressed[start:]
		fillHeader(block.stored, compressedFlag)
	}
}

// reset empties the batch. It releases the memory that a large value has taken.
func (b *batch) reset() {
	if cap(b.plain) > 2*batchBytes {
		*b = batch{}
	}
	b.plain, b.blocks, b.compressed = b.plain[:0], b.blocks[:0], b.compressed[:0]
}
