package badger

import (
	"fmt"

	"github.com/dgraph-io/badger/v4"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// slabBytesMax bounds what a batch keeps between commits.
const slabBytesMax = 512 << 10

// batch is the memory of one commit, used again for the next: Badger has
// copied everything by the time that Flush returns.
type batch struct {
	slab    []byte
	entries []badger.Entry
}

// grow makes room for all that a commit will append, so that what was handed
// out does not move.
func (b *batch) grow(rows []engine.Row) {
	bytes := 0
	for i := range rows {
		bytes += 1 + len(rows[i].Key) + headBytes + len(rows[i].Value)
	}
	if cap(b.slab) < bytes || cap(b.slab) > slabBytesMax {
		b.slab = make([]byte, 0, bytes)
	}
	if cap(b.entries) < len(rows) {
		b.entries = make([]badger.Entry, 0, len(rows)+len(rows)/2)
	}
	b.slab, b.entries = b.slab[:0], b.entries[:0]
}

// entry makes one of Badger's entries out of what was appended to the slab
// since key and value.
func (b *batch) entry(key, value int) *badger.Entry {
	b.entries = append(b.entries, badger.Entry{
		Key:   b.slab[key:value:value],
		Value: b.slab[value:len(b.slab):len(b.slab)],
	})
	return &b.entries[len(b.entries)-1]
}

// Write implements engine.Engine.
func (e *Engine) Write(rows []engine.Row) error {
	if err := e.admit(rows); err != nil {
		return err
	}
	if err := e.use(func() error { return e.write(rows) }); err != nil {
		return fmt.Errorf("badger: write: %w", err)
	}
	return nil
}

// admit waits until the disk and level 0 have room for rows.
func (e *Engine) admit(rows []engine.Row) error {
	bytes := 0
	for i := range rows {
		bytes += len(rows[i].Key) + len(rows[i].Value)
	}
	if err := e.waitForSpace(int64(bytes)); err != nil {
		return err
	}
	return e.makeRoom()
}

func (e *Engine) write(rows []engine.Row) error {
	b := &e.batch
	b.grow(rows)
	wb := e.db.NewManagedWriteBatch()
	defer wb.Cancel()
	for i := range rows {
		if err := b.set(wb, &rows[i]); err != nil {
			return err
		}
	}
	err := wb.Flush()
	clear(b.entries)
	return err
}

// set writes a row.
func (b *batch) set(wb *badger.WriteBatch, r *engine.Row) error {
	at := len(b.slab)
	b.slab = appendRowKey(b.slab, r.Key)
	value := len(b.slab)
	b.slab = appendValue(b.slab, r.Key, r.Stamp, r.Value)
	return wb.SetEntryAt(b.entry(at, value), version(r.Stamp))
}
