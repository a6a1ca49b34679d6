package segment

import "github.com/quartet-kv/quartet/stored/internal/engine"

const (
	// batchBytesMax is the size at which a batch goes to a worker. A segment has at least batchesPerSegmentMin batches.
	batchBytesMax        = 128 << 10
	batchesPerSegmentMin = 8
	// unwrittenBytesMax limits the uncompressed size of the batches that have gone to workers, and thereby the
	// number of workers. Beyond it, Append waits for the oldest batch.
	unwrittenBytesMax = 32 * batchBytesMax
)

// The methods in this file require appendMu.

func (l *Log) batchBytes() int { return int(min(batchBytesMax, l.segmentBytes/batchesPerSegmentMin)) }

// makeRoom starts a worker for the tail's open batch if that batch is full. It then writes the batches that are
// finished. The last block of the open batch must be complete.
func (l *Log) makeRoom(open *batch) error {
	if len(open.input) < l.batchBytes() {
		return nil
	}
	l.startWorker(open)
	return l.writeBatches(unwrittenBytesMax)
}

// startWorker finishes a batch on a new goroutine.
func (l *Log) startWorker(b *batch) {
	b.encoder, b.done = l.encoder, make(chan struct{})
	go func() {
		b.finish(&l.compressor, b.encoder)
		close(b.done)
	}()
}

// flushTail writes all records of the tail to its file.
func (l *Log) flushTail() error {
	if l.closed.Load() {
		return engine.ErrClosed
	}
	if open := l.tail.openBatch(); open != nil {
		l.startWorker(open)
	}
	return l.writeBatches(0)
}

// writeBatches writes the tail's finished batches in order. It waits for workers until at most keepBytes remain
// unwritten. The tail must have no open batch.
func (l *Log) writeBatches(keepBytes int64) error {
	for tail := l.tail; len(tail.batches) > 0; {
		b := tail.batches[0]
		if tail.info.DataBytes-tail.written > keepBytes {
			<-b.done
		}
		select {
		case <-b.done:
		default:
			return nil
		}
		if err := l.adopt(b.proposal); err != nil {
			return err
		}
		before := tail.written
		if err := tail.writeBatch(); err != nil {
			return err
		}
		l.noteWritten(tail.written - before)
	}
	return nil
}

// adopt makes a proposed dictionary durable, and uses it for the next batches. p may be nil.
func (l *Log) adopt(p *proposal) error {
	if p == nil {
		return nil
	}
	if err := l.dictionaries.save(p.content); err != nil {
		return err
	}
	l.useEncoder(p.encoder)
	return nil
}

// useEncoder selects the encoder of the next batches.
func (l *Log) useEncoder(e encoder) {
	l.encoder = e
	l.compressor.trainer.current.Store(uint32(e.id))
}

// encodingDictionaries returns the dictionaries that unwritten and future blocks may use. No Info lists them yet.
func (l *Log) encodingDictionaries() []dictionaryID {
	ids := []dictionaryID{l.encoder.id}
	if l.tail != nil {
		for _, b := range l.tail.batches {
			ids = append(ids, b.encoder.id)
		}
	}
	return ids
}
