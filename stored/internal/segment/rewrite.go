package segment

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// growthDivisor limits what a rewrite spends on moving records to the newest dictionary: the size of a
// segment divided by it.
const growthDivisor = 512

// ErrNoRoom is returned by Rewrite if the new segment would be larger than allowed.
var ErrNoRoom = errors.New("the disk has too little free space to rewrite some segments")

// Rewritable describes the segments that Rewrite accepts: the sealed ones whose records are all synced.
func (l *Log) Rewritable() []Info {
	end := l.Synced().Next
	infos := l.Segments()
	if i := slices.IndexFunc(infos, func(info Info) bool { return !info.sealed() || info.Next > end }); i >= 0 {
		return infos[:i]
	}
	return infos
}

// Rewrite replaces the first of some consecutive, rewritable segments with one segment that holds
// the records for which keep returns true. It stops when that segment is full, and returns how many
// it has replaced. The new blocks take at most room bytes. One goroutine at a time calls Rewrite.
//
// The log stays usable after an error, unless the error wraps engine.ErrPoisoned.
func (l *Log) Rewrite(inputs []Info, room int64, keep func(*Record) (bool, error)) (replaced int, err error) {
	if err := l.prepareWrite(); err != nil {
		return 0, err
	}
	l.appendMu.Lock()
	w := rewriter{log: l, reader: l.NewReader(), room: room, keep: keep, newest: l.encoder}
	l.appendMu.Unlock()
	for replaced < len(inputs) && w.bytes < l.segmentBytes/2 && err == nil {
		err = w.copy(inputs[replaced])
		replaced++
	}
	var outputs []*file
	if w.output != nil {
		outputs = append(outputs, w.output)
		if err == nil {
			err = w.finish()
		}
		if err != nil {
			return 0, errors.Join(err, l.remove(outputs))
		}
	}
	if err != nil {
		return 0, err
	}
	return replaced, l.replace(inputs[:replaced], outputs)
}

// rewriter copies records to a new segment. It uses no workers, because the size of each compressed block
// determines the dictionary of the next block.
type rewriter struct {
	log    *Log
	reader *Reader
	keep   func(*Record) (bool, error)
	output *file // nil until a record is kept
	bytes  int64 // of output, uncompressed
	room   int64

	compressor compressor
	encoder    encoder // for the open block
	newest     encoder
	older      map[dictionaryID]encoder
	inputBytes int64 // the disk space that the records of output took before
}

func (w *rewriter) copy(input Info) error {
	w.reader.Seek(input.First)
	var r Record
	for range w.reader.log.readable(input) {
		if err := w.reader.Next(&r); errors.Is(err, io.EOF) || err == nil && r.Seq >= input.Next {
			return fmt.Errorf("%w: segment %d has fewer than %d records", engine.ErrCorrupt, input.ID, input.Records)
		} else if err != nil {
			return err
		}
		keep, err := w.keep(&r)
		if keep && err == nil {
			err = w.append(&r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (w *rewriter) append(r *Record) (err error) {
	if w.output == nil {
		if w.output, err = createFile(w.log.disk, w.log.dir, w.log.nextID.Add(1)-1, r.Seq); err != nil {
			return err
		}
	}
	if open := w.output.openBatch(); open != nil && !open.fits(r) {
		if err := w.finishBlock(open, w.log.batchBytes()); err != nil {
			return err
		}
	}
	before, input := w.bytes, &w.reader.block
	w.output.append(r)
	w.bytes = w.output.info.PlainBytes()
	open := w.output.openBatch()
	finishedBytes := w.output.written + int64(len(open.stored()))
	if finishedBytes+int64(open.blocks[len(open.blocks)-1].plainBytes) > w.room {
		return ErrNoRoom
	}
	if len(r.Value) >= compressValueBytesMin {
		w.encoder = w.chooseEncoder(dictionaryOf(input.stored), finishedBytes-w.inputBytes)
	}
	w.inputBytes += (w.bytes - before) * int64(len(input.stored)) / int64(headerBytes+len(input.payload))
	return nil
}

// finishBlock finishes the last block of the open batch, and writes the batch if it has at least batchBytes.
func (w *rewriter) finishBlock(open *batch, batchBytes int) error {
	open.finish(&w.compressor, w.encoder)
	if len(open.input) < batchBytes {
		return nil
	}
	if err := w.output.writeBatch(); err != nil {
		return err
	}
	return w.output.writeBack(w.output.written)
}

// chooseEncoder returns the encoder for the open block, given the dictionary that its last record had and the
// bytes by which the output exceeds the input. It prefers the newest dictionary, so that older ones can be removed.
// That one may not suit older records, so they keep their own while the output is larger than the input.
func (w *rewriter) chooseEncoder(id dictionaryID, growth int64) encoder {
	dict, ok := w.log.dictionaries.all()[id]
	if !ok || id == w.newest.id || growth <= w.log.segmentBytes/growthDivisor {
		return w.newest
	}
	if w.older == nil {
		w.older = map[dictionaryID]encoder{}
	}
	if _, ok := w.older[id]; !ok {
		w.older[id] = newEncoder(dict.content)
	}
	return w.older[id]
}

// finish seals the output and syncs its data, so that replace holds its lock only briefly.
func (w *rewriter) finish() error {
	if err := w.finishBlock(w.output.openBatch(), 0); err != nil {
		return err
	}
	if err := w.output.seal(); err != nil {
		return err
	}
	return w.output.f.SyncData()
}

// replace puts outputs in the place of inputs, first in the manifest and then for readers.
func (l *Log) replace(inputs []Info, outputs []*file) error {
	l.manifestMu.Lock()
	defer l.manifestMu.Unlock()
	files := *l.files.Load()
	from := slices.IndexFunc(files, func(f *file) bool { return f.first == inputs[0].First })
	to := from + len(inputs)
	l.earlier = nil // their states may need the dropped records
	if err := l.commit(l.synced, slices.Concat(files[:from], outputs, files[to:])); err != nil {
		for _, f := range outputs {
			err = errors.Join(err, f.retire()) // the manifest may list it, so the next Open decides
		}
		return fmt.Errorf("%w (%w)", err, engine.ErrPoisoned)
	}
	l.appendMu.Lock()
	files = *l.files.Load() // Append may have added a segment
	replaced := slices.Concat(files[:from], outputs, files[to:])
	l.files.Store(&replaced)
	l.appendMu.Unlock()
	if err := l.remove(files[from:to]); err != nil {
		return err
	}
	l.appendMu.Lock()
	defer l.appendMu.Unlock()
	if len(l.dictionaries.all()) == 0 {
		return nil
	}
	return l.dictionaries.retain(l.Segments(), l.encodingDictionaries())
}

func (l *Log) remove(files []*file) (err error) {
	for _, f := range files {
		err = errors.Join(err, f.retire(), l.disk.RemoveAll(f.path))
	}
	return err
}
