package badger

import (
	"errors"
	"fmt"
	"slices"

	"github.com/dgraph-io/badger/v4"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

const (
	// moveMax bounds how many rows change while purges wait.
	moveMax = 256
	// A file is emptied when half of it is dead, or when restarts left it and another with
	// less than a sixteenth of their size.
	smallShare = 16
)

// collect empties the files of values that are worth it. What is alive in one moves
// to another file, and the next Sync removes it.
func (e *Engine) collect() error {
	if err := e.letGo(); err != nil {
		return err
	}
	w := &valueWriter{values: e.values, fileBytes: e.valuesBytes}
	defer w.end()
	idle := e.values.idle()
	small := 0
	for _, file := range idle {
		if e.small(file) {
			small++
		}
	}
	for _, file := range idle {
		dead, settled, err := e.dead(file)
		if err != nil {
			return err
		}
		if !settled || 2*dead < file.end.Load() && (small < 2 || !e.small(file)) {
			continue
		}
		if err := e.empty(file, w); err != nil {
			return err
		}
		e.values.retire(file)
	}
	return nil
}

// letGo has commits begin another file if half of theirs is dead: it would else stay as it
// is until it is full.
func (e *Engine) letGo() error {
	e.writing.Lock()
	file := e.writer.file
	e.writing.Unlock()
	if file == nil {
		return nil
	}
	dead, _, err := e.dead(file)
	if err != nil || 2*dead < file.end.Load() {
		return err
	}
	e.writing.Lock()
	defer e.writing.Unlock()
	if e.writer.file == file {
		e.writer.end()
	}
	return nil
}

// dead is how much of a file nobody needs. settled is a file that no replay writes again.
func (e *Engine) dead(file *valueFile) (bytes int64, settled bool, err error) {
	settled = true
	err = file.each(func(x entry) error {
		if e.closed.Load() {
			return engine.ErrClosed
		}
		settled = settled && x.stamp <= e.Synced().Stamp
		p, _, err := e.points(x)
		if p == nil {
			bytes += x.size
		}
		return err
	})
	return bytes, settled, err
}

func (e *Engine) small(f *valueFile) bool { return f.end.Load() <= e.valuesBytes/smallShare }

// points returns what the row of an entry holds if it points there and may still be
// read. superseded is one that a newer version at or below the floor hides.
func (e *Engine) points(x entry) (p *pointer, superseded bool, err error) {
	item, err := e.find(appendRowKey(nil, x.key), version(max(x.stamp, e.floor())))
	if errors.Is(err, engine.ErrNotFound) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	if s := stamp(item.Version()); s != x.stamp {
		return nil, s > x.stamp, nil
	}
	raw, err := item.ValueCopy(nil)
	if err != nil {
		return nil, false, fmt.Errorf("badger: read %q@%d: %w", x.key, x.stamp, err)
	}
	kind, body, err := splitValue(raw, x.key, x.stamp)
	if err != nil || kind != kindApart {
		return nil, false, err
	}
	if found := decodePointer(body); found.file == x.file && found.at == x.at {
		return &found, false, nil
	}
	return nil, false, nil
}

// moved is an entry that was copied.
type moved struct {
	entry
	to pointer
}

// empty copies what is alive in a file, makes the copies last, and only then has rows point to
// them: a crash in between leaves rows that point to the old ones.
func (e *Engine) empty(file *valueFile, w *valueWriter) error {
	var all []moved
	err := file.each(func(x entry) error {
		if e.closed.Load() {
			return engine.ErrClosed
		}
		p, superseded, err := e.points(x)
		if err != nil || p == nil && !superseded {
			return err
		}
		m := moved{entry: x}
		if p != nil {
			value, err := e.apart(*p, x.key, x.stamp)
			if err != nil {
				return err
			}
			if m.to, err = w.append(x.key, value, x.stamp); err != nil {
				return e.poison(err)
			}
		}
		all = append(all, m)
		return nil
	})
	if err != nil {
		return err
	}
	if err := e.keepValues(); err != nil {
		return e.poison(fmt.Errorf("badger: sync moved values: %w", err))
	}
	for some := range slices.Chunk(all, moveMax) {
		if err := e.repoint(some); err != nil {
			return err
		}
	}
	return nil
}

// repoint has rows point to the copies of their values. What is superseded and still has a row
// loses it. A purge of the same versions waits, as it would be undone.
func (e *Engine) repoint(some []moved) error {
	if err := e.waitForSpace(0); err != nil {
		return err
	}
	e.versions.Lock()
	defer e.versions.Unlock()
	if e.closed.Load() {
		return engine.ErrClosed
	}
	wb := e.db.NewManagedWriteBatch()
	defer wb.Cancel()
	for _, m := range some {
		p, superseded, err := e.points(m.entry)
		switch {
		case err != nil:
			return err
		case superseded:
			err = wb.DeleteAt(appendRowKey(nil, m.key), version(m.stamp))
		case p != nil:
			err = wb.SetEntryAt(&badger.Entry{
				Key: appendRowKey(nil, m.key), Value: appendValue(nil, kindApart, m.key, m.stamp, m.to.append(nil)),
			}, version(m.stamp))
		}
		if err != nil {
			return e.poison(fmt.Errorf("badger: move %q@%d: %w", m.key, m.stamp, err))
		}
	}
	if err := wb.Flush(); err != nil {
		return e.poison(fmt.Errorf("badger: move values: %w", err))
	}
	return nil
}
