package badger

import (
	"errors"
	"fmt"
	"io"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/pb"
	"github.com/dgraph-io/ristretto/v2/z"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Load implements engine.Loader: tables are written as they will lie, without
// write-ahead files and compactions.
func (e *Engine) Load(rows engine.Rows) error {
	if err := e.enter(); err != nil {
		return err
	}
	defer e.leave()
	w := e.db.NewStreamWriter()
	if err := w.Prepare(); err != nil {
		w.Cancel()
		return fmt.Errorf("badger: prepare to load: %w", err)
	}
	for {
		run, err := rows()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			err = engine.CheckRows(run)
		}
		if err == nil {
			err = e.admit(run)
		}
		if err == nil {
			err = e.stream(w, run)
		}
		if err != nil {
			w.Cancel()
			return err
		}
	}
	if err := w.Flush(); err != nil {
		return fmt.Errorf("badger: finish loading: %w", err)
	}
	return nil
}

func (e *Engine) stream(w *badger.StreamWriter, run []engine.Row) error {
	const overhead = 64
	size := 0
	for i := range run {
		size += len(run[i].Key) + min(len(run[i].Value), apartBytesMin) + overhead
	}
	buf := z.NewBuffer(size, "load")
	defer buf.Release() //nolint:errcheck // it is memory
	for i := range run {
		r := &run[i]
		kind, body, err := e.writer.place(r)
		if err != nil {
			return err
		}
		badger.KVToBuffer(&pb.KV{
			Key: appendRowKey(nil, r.Key), Version: version(r.Stamp), Value: appendValue(nil, kind, r.Key, r.Stamp, body),
		}, buf)
	}
	if err := w.Write(buf); err != nil {
		return fmt.Errorf("badger: load: %w", err)
	}
	return nil
}
