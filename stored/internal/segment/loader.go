package segment

import (
	"fmt"
	"math"

	"github.com/klauspost/compress/s2"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Loader appends the blocks of a Packer to a log, which must not be rewritten at the same time. A Loader is not safe
// for concurrent use. After an error, the caller must close the log.
type Loader struct {
	log      *Log
	end      numbers // the lowest numbers that the next record may have
	plain    []byte  // the decompressed form of a packed block
	encoders map[dictionaryID]encoder
}

// NewLoader returns a Loader that continues the log.
func (l *Log) NewLoader() *Loader { return &Loader{log: l, encoders: map[dictionaryID]encoder{}} }

// admit returns an error unless a record may follow the previous one.
func (w *Loader) admit(r *Record) error {
	if r.Seq < w.end.seq || r.Seq > math.MaxInt64 || r.Stamp < w.end.stamp || r.Revision < w.end.revision {
		return fmt.Errorf("%w: record %d of stamp %d and revision %d is out of order", engine.ErrCorrupt, r.Seq, r.Stamp, r.Revision)
	}
	w.end = numbers{r.Seq + 1, r.Stamp, r.Revision}
	return nil
}

// AddDictionaries makes the result of another log's Dictionaries durable in this log.
func (w *Loader) AddDictionaries(contents [][]byte) error {
	for _, content := range contents {
		if err := w.log.prepareWrite(); err != nil {
			return err
		}
		if len(content) < s2.MinDictSize || len(content) > s2.MaxDictSize || len(w.log.dictionaries.all()) >= dictionariesMax {
			return fmt.Errorf("%w: a dictionary of %d bytes is malformed or one too many", engine.ErrCorrupt, len(content))
		}
		if err := w.log.dictionaries.save(content); err != nil {
			return err
		}
		w.useDictionary(idOf(content))
	}
	return nil
}

// useDictionary makes the log compress the next blocks with one of its dictionaries.
func (w *Loader) useDictionary(id dictionaryID) {
	if id == 0 {
		return
	}
	if _, ok := w.encoders[id]; !ok {
		w.encoders[id] = newEncoder(w.log.dictionaries.all()[id].content)
	}
	w.log.appendMu.Lock()
	defer w.log.appendMu.Unlock()
	w.log.useEncoder(w.encoders[id])
}

// AppendPacked verifies and appends the first of some blocks of a Packer, and returns the others. It calls each with
// the block's records. They keep their sequence numbers, so the log gets gaps as from a rewrite. A compressed block
// stays unchanged, and its dictionary also serves for the records after it.
func (w *Loader) AppendPacked(blocks []byte, each func(*Record) error) (rest []byte, err error) {
	w.log.appendMu.Lock()
	w.end = numbers{w.log.end.Next, w.log.end.Stamp, w.log.end.Revision}
	w.log.appendMu.Unlock()
	payload, err := firstPayload(blocks)
	size := headerBytes + len(payload)
	if err == nil {
		payload, err = w.log.dictionaries.records(blocks[:size], &w.plain)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: the packed block at record %d: %w", engine.ErrCorrupt, w.end.seq, err)
	}
	return blocks[size:], w.appendPackedBlock(blocks[:size], payload, each)
}

func (w *Loader) appendPackedBlock(stored, plain []byte, each func(*Record) error) error {
	unchanged := isCompressed(stored)
	err := eachRecord(plain, func(r *Record) error {
		err := w.admit(r)
		if err == nil {
			err = each(r)
		}
		if err != nil || unchanged {
			return err
		}
		return w.log.appendNumbered(r)
	})
	if err != nil || !unchanged {
		return err
	}
	if err := w.log.appendPacked(stored, plain); err != nil {
		return err
	}
	w.useDictionary(dictionaryOf(stored))
	return nil
}
