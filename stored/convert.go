package stored

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"

	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/services/progress"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
	"github.com/quartet-kv/quartet/stored/internal/transfer"
)

// stepConvert is how Convert reports the rebuild of the index in the new engine.
const stepConvert = "converting the index"

// StoreInfo is what Convert and Verify found.
type StoreInfo struct {
	// Log is the position up to which the store has everything.
	Log            logid.ID
	Index, Stamp   uint64
	Revision       int64
	Compact        int64
	Keys, Rows     int64
	LiveBytes      int64
	HistoryEntries int64
}

// Convert gives the store in a data directory an index of another engine. No store may run on
// it. If it is stopped, converting again continues, and so does a start with the new engine.
func Convert(dataDir, from, to string, log *slog.Logger, report progress.Func) (info StoreInfo, err error) {
	if from == to || from == EngineMemory || to == EngineMemory {
		return info, fmt.Errorf("convert from %s to %s: name two of %s and %s", from, to, EngineBadger, EnginePebble)
	}
	source := home{config: &Config{DataDir: dataDir, Engine: from}, log: log}
	target := home{config: &Config{DataDir: dataDir, Engine: to}, log: log}
	release, err := source.hold()
	if err != nil {
		return info, err
	}
	defer release()
	if _, err := os.Stat(target.dir("")); err == nil {
		if _, err := os.Stat(source.dir("")); !errors.Is(err, os.ErrNotExist) {
			return info, fmt.Errorf("both %s and %s exist: compare their revisions with \"quartet store verify\", and move the older one to another place", source.dir(""), target.dir(""))
		}
		return target.verify(report) // the last try has renamed the store, and this completes its index
	}
	if err := errors.Join(source.find(), source.refuseFenced()); err != nil {
		return info, err
	}
	if source.isFormat1() {
		if err := source.upgrade(reporting(report)); err != nil {
			return info, err
		}
	}
	// The segments are the same for all engines. The index must not be dropped if it is all that is intact.
	if _, err := source.verify(report); err != nil && !errors.Is(err, rowstore.ErrIndex) {
		return info, err
	}
	if err := errors.Join(source.dropIndex(), os.RemoveAll(source.dir(format1Suffix))); err != nil {
		return info, err
	}
	if err := os.Rename(source.dir(""), target.dir("")); err != nil {
		return info, err
	}
	if err := syncDir(dataDir); err != nil {
		return info, err
	}
	report.Report(stepConvert, 0, 1)
	return target.verify(func(step string, done, total int64) {
		if step == stepRebuild {
			step = stepConvert
		}
		report.Report(step, done, total)
	})
}

// Rebuild replaces the index of a store with a new one that it builds from the segments, and then
// verifies the store. No store may run on the directory.
func Rebuild(dataDir, kind string, log *slog.Logger, report progress.Func) (info StoreInfo, err error) {
	h := home{config: &Config{DataDir: dataDir, Engine: kind}, log: log}
	release, err := h.hold()
	if err != nil {
		return info, err
	}
	defer release()
	if err := h.find(); err != nil {
		return info, err
	}
	if h.isFormat1() {
		return info, fmt.Errorf("%s has data format 1, which has no separate index; the next start converts it", h.dir(""))
	}
	if err := h.dropIndex(); err != nil {
		return info, err
	}
	return h.verify(report)
}

// offlineStore is a store of either format that a tool has opened.
type offlineStore interface {
	engine.Reader
	Close() error
}

func (h home) openOffline(report progress.Func) (offlineStore, error) {
	if h.isFormat1() {
		return h.openFormat1()
	}
	return h.openReplayed(h.dir(""), reporting(report))
}

func (h home) rebuild(report progress.Func) (offlineStore, error) {
	if err := h.dropIndex(); err != nil {
		return nil, err
	}
	return h.openOffline(report)
}

func reporting(report progress.Func) proceedFunc {
	return func(step string, done, total int64) error {
		report.Report(step, done, total)
		return nil
	}
}

// Verify reads a whole store and checks what it says of itself. No store may run on
// it.
func Verify(dataDir, kind string, log *slog.Logger, report progress.Func) (info StoreInfo, err error) {
	h := home{config: &Config{DataDir: dataDir, Engine: kind}, log: log}
	release, err := h.hold()
	if err != nil {
		return info, err
	}
	defer release()
	return h.verify(report)
}

func (h home) verify(report progress.Func) (info StoreInfo, err error) {
	if err := h.find(); err != nil {
		return info, err
	}
	defer func() {
		if errors.Is(err, rowstore.ErrIndex) {
			err = fmt.Errorf("%w; the index holds no data of its own, and \"quartet store rebuild\" or the next start replaces it", err)
		}
	}()
	store, err := h.openOffline(report)
	if err != nil {
		return info, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	if rows, ok := store.(*rowstore.Store); ok {
		report.Report("verifying the files", 0, 0)
		if err := rows.Scrub(func(int) error { return nil }); err != nil {
			return info, err
		}
	}
	state, err := hashState(store, "verifying the store", reporting(report))
	return state.info, err
}

// matches compares the keys that were counted with the number that the store has recorded.
func (i *StoreInfo) matches(want *StoreInfo) error {
	if i.Keys != want.Keys || i.LiveBytes != want.LiveBytes {
		return fmt.Errorf("%w: %d keys of %d bytes, the store says %d of %d", engine.ErrCorrupt, i.Keys, i.LiveBytes, want.Keys, want.LiveBytes)
	}
	return nil
}

// count checks one row; newest is the one of its key that holds now.
func (i *StoreInfo) count(r *engine.Row, newest bool) (err error) {
	switch {
	case len(r.Value) == 0:
	case r.Key[0] == row.PrefixHistory:
		i.HistoryEntries++
		_, err = row.DecodeHistory(r.Value)
	case r.Key[0] == row.PrefixKey:
		if newest {
			i.Keys++
			i.LiveBytes += int64(len(r.Value))
		}
		_, err = kv.Parse(r.Value)
	}
	if err != nil {
		return fmt.Errorf("%w: row %q: %w", engine.ErrCorrupt, r.Key, err)
	}
	return nil
}

// stateOf is the state that a store stands at.
func stateOf(e engine.Reader) (*transfer.Rows, StoreInfo, error) {
	view, floor, err := standing(e)
	if err != nil {
		return nil, StoreInfo{}, err
	}
	rows := transfer.NewRows(e, view.Stamp, floor, view.Compact)
	rows.ExpectKeys(view.Keys)
	return rows, infoOf(&view), nil
}

func infoOf(v *mvcc.View) StoreInfo {
	return StoreInfo{Log: v.Log, Index: uint64(v.Log.Index), Stamp: uint64(v.Stamp), Revision: v.Revision, Compact: v.Compact, Keys: v.Keys, LiveBytes: v.LiveBytes}
}

// standing is where a store stands, and the stamp of its compact revision.
func standing(e engine.Reader) (view mvcc.View, floor engine.Stamp, err error) {
	if view, err = apply.LoadView(e); err != nil || view.Compact <= mvcc.FirstRevision {
		return view, 0, err
	}
	value, _, err := e.Get(row.HistoryKey(view.Compact), view.Stamp)
	if err != nil {
		return view, 0, fmt.Errorf("history of revision %d: %w", view.Compact, err)
	}
	h, err := row.DecodeHistory(value)
	if err != nil {
		return view, 0, fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
	}
	return view, engine.Stamp(h.Stamp), nil
}

// inRuns returns rows as rowstore.Store.Load takes them.
func inRuns(rows *transfer.Rows) engine.Rows {
	return func() ([]engine.Row, error) {
		var run []engine.Row
		for size := 0; size < transfer.ChunkBytes && rows.Next(); {
			r := rows.Row()
			run, size = append(run, r), size+len(r.Key)+len(r.Value)
		}
		if err := rows.Err(); err != nil || len(run) > 0 {
			return run, err
		}
		return nil, io.EOF
	}
}
