package stored

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/badger"
	"github.com/quartet-kv/quartet/stored/internal/engine/longkey"
	"github.com/quartet-kv/quartet/stored/internal/engine/pebble"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// In data format 1 the directory <engine> belongs to the engine, which holds all rows with their
// values. The conversion to format 2 has these steps, and can be killed at any of them:
//
//  1. Read and hash the old state, and check the free space.
//  2. Copy the state to <engine>.filling, which a start removes.
//  3. Open the copy again, and compare its hash with the old one.
//  4. Rename the copy to <engine>.converted, then <engine> to <engine>.format1, and then
//     <engine>.converted to <engine>. A start completes or undoes these renames.
//
// The old files in <engine>.format1 are removed when the new store has been opened.

// proceedFunc receives the progress of a long step. An error stops the work.
type proceedFunc func(step string, done, total int64) error

// proceedRows is how many rows are read between two calls of a proceedFunc.
const proceedRows = 4096

// isFormat1 reports whether the store exists and has data format 1.
func (h home) isFormat1() bool {
	_, err := os.Stat(h.dir(""))
	return h.config.Engine != EngineMemory && err == nil && !rowstore.Exists(vfs.Default, h.dir(""))
}

func (h home) openFormat1() (offlineStore, error) {
	e, err := h.openEngine(h.dir(""))
	if err != nil {
		return nil, err
	}
	return longkey.Format1{Engine: e}, nil
}

// upgrade converts the store from format 1 to format 2.
func (h home) upgrade(proceed proceedFunc) error {
	if err := h.copyFormat1(proceed); err != nil {
		return errors.Join(fmt.Errorf("convert %s to data format 2 (it still has format 1): %w", h.dir(""), err), os.RemoveAll(h.dir(fillingSuffix)))
	}
	if err := os.RemoveAll(h.dir(format1Suffix)); err != nil {
		return err
	}
	if err := h.rename(fillingSuffix, convertedSuffix); err != nil {
		return err
	}
	if err := h.rename("", format1Suffix); err != nil {
		return err
	}
	return h.rename(convertedSuffix, "")
}

// finishUpgrade deals with a conversion that was killed between its renames.
func (h home) finishUpgrade() error {
	if _, err := os.Stat(h.dir(convertedSuffix)); err != nil {
		return ignoreNotExist(err)
	}
	if _, err := os.Stat(h.dir("")); errors.Is(err, os.ErrNotExist) {
		return h.rename(convertedSuffix, "")
	} else if err != nil {
		return err
	}
	if err := os.RemoveAll(h.dir(fillingSuffix)); err != nil {
		return err
	}
	empty, err := h.isEmptySubstitute()
	if err != nil {
		return err
	}
	if !empty { // release 0.1.0 may have used the store since, so the copy may be out of date
		return h.rename(convertedSuffix, fillingSuffix)
	}
	if err := h.rename("", fillingSuffix); err != nil {
		return err
	}
	return h.rename(convertedSuffix, "")
}

// isEmptySubstitute reports whether release 0.1.0 was started between the last two renames of a
// conversion, and has created a store that is still empty.
func (h home) isEmptySubstitute() (bool, error) {
	if _, err := os.Stat(h.dir(format1Suffix)); err != nil {
		return false, ignoreNotExist(err)
	}
	e, err := h.openFormat1()
	if err != nil {
		return false, err
	}
	return e.Synced() == engine.Position{}, e.Close()
}

// copyFormat1 leaves a verified copy of the store in <engine>.filling.
func (h home) copyFormat1(proceed proceedFunc) (err error) {
	old, err := h.openFormat1()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, old.Close()) }()
	want, err := hashState(old, "reading the store of data format 1", proceed)
	if err != nil {
		return err
	}
	if err := h.checkRoom(loadBytes(want.bytes) + h.config.DiskReserveBytes); err != nil {
		return err
	}
	rows, _, err := stateOf(old)
	if err != nil {
		return err
	}
	defer rows.Close()
	done := int64(0)
	runs := inRuns(rows)
	err = h.loadFilling(want.position, func() ([]engine.Row, error) {
		if err := proceed("sorting the rows for data format 2", done, want.info.Rows); err != nil {
			return nil, err
		}
		run, err := runs()
		done += int64(len(run))
		return run, err
	}, func(done, total int64) error { return proceed("writing data format 2", done, total) })
	if err != nil {
		return err
	}
	copied, err := h.openReplayed(h.dir(fillingSuffix), proceed)
	if err != nil {
		return asCopyError(err)
	}
	got, err := hashState(copied, "verifying data format 2", proceed)
	if err = errors.Join(err, copied.Close()); err == nil && got != want {
		err = fmt.Errorf("the copy has %d rows with hash %016x instead of %d with %016x", got.info.Rows, got.hash, want.info.Rows, want.hash)
	}
	return asCopyError(err)
}

// asCopyError keeps the corruption of a copy from being taken for corruption of the original.
func asCopyError(err error) error {
	if errors.Is(err, engine.ErrCorrupt) || errors.Is(err, rowstore.ErrIndex) {
		return fmt.Errorf("the copy is corrupt: %s", err.Error())
	}
	return err
}

// stateHash identifies all rows of a state.
type stateHash struct {
	info     StoreInfo
	position engine.Position
	bytes    int64
	hash     uint64
}

// hashState reads a whole state.
func hashState(r engine.Reader, step string, proceed proceedFunc) (stateHash, error) {
	rows, info, err := stateOf(r)
	if err != nil {
		return stateHash{}, err
	}
	defer rows.Close()
	state, hash := stateHash{position: r.Synced()}, xxhash.New()
	var found StoreInfo
	var head, last []byte
	for ; rows.Next(); found.Rows++ {
		if found.Rows%proceedRows == 0 {
			if err := proceed(step, found.Keys, info.Keys); err != nil {
				return state, err
			}
		}
		next := rows.Row()
		if err := found.count(&next, !bytes.Equal(next.Key, last)); err != nil {
			return state, err
		}
		head = binary.AppendUvarint(head[:0], uint64(next.Stamp))
		head = binary.AppendUvarint(binary.AppendUvarint(head, uint64(len(next.Key))), uint64(len(next.Value)))
		hash.Write(head)
		hash.Write(next.Key)
		hash.Write(next.Value)
		state.bytes, last = state.bytes+int64(len(head)+len(next.Key)+len(next.Value)), next.Key
	}
	info.Rows, info.HistoryEntries = found.Rows, found.HistoryEntries
	state.info, state.hash = info, hash.Sum64()
	if err := rows.Err(); err != nil {
		return state, err
	}
	return state, errors.Join(found.matches(&info), proceed(step, info.Keys, info.Keys))
}

// keepOutFormat1 makes release 0.1.0 refuse a directory of format 2. That release would otherwise
// start an empty engine in it.
func keepOutFormat1(dir string) error {
	for name, content := range map[string][]byte{badger.RefusalName: badger.Refusal(), pebble.RefusalName: nil} {
		f, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
		if err != nil {
			return err
		}
		_, err = f.Write(content)
		if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	return nil
}
