package stored

import (
	"bytes"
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
	"github.com/quartet-kv/quartet/stored/internal/export"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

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

// Convert makes a store of another engine of the one in a data directory, and then
// removes that. No store may run on it. Stopped at any moment, one of the two is whole,
// and converting again goes on from there.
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
	if _, err := os.Stat(target.dir("")); err == nil { // the last try came so far
		if info, err = target.verify(report); err != nil {
			return info, err
		}
		return info, os.RemoveAll(source.dir(""))
	}
	if err := source.find(); err != nil {
		return info, err
	}
	e, err := source.openDir(source.dir(""))
	if err != nil {
		return info, err
	}
	defer func() {
		if err = errors.Join(err, e.Close()); err == nil {
			err = os.RemoveAll(source.dir(""))
		}
	}()
	rows, info, err := stateOf(e)
	if err != nil {
		return info, err
	}
	defer rows.Close()
	if err := os.RemoveAll(target.dir(fillingSuffix)); err != nil {
		return info, err
	}
	into, err := target.openDir(target.dir(fillingSuffix))
	if err != nil {
		return info, err
	}
	err = errors.Join(engine.Load(into, e.Synced(), inRuns(rows, &info, report.Begin("converting the store", info.Keys))), into.Close())
	if err == nil {
		err = os.Rename(target.dir(fillingSuffix), target.dir(""))
	}
	if err == nil {
		err = syncDir(dataDir)
	}
	return info, err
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
	e, err := h.openDir(h.dir(""))
	if err != nil {
		return info, err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	rows, info, err := stateOf(e)
	if err != nil {
		return info, err
	}
	defer rows.Close()
	want := info
	info.Keys, info.LiveBytes = 0, 0
	next := inRuns(rows, &info, report.Begin("verifying the store", want.Keys))
	var last engine.Row
	for {
		run, err := next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return info, err
		}
		for _, r := range run {
			if err := info.count(&r, string(r.Key) != string(last.Key)); err != nil {
				return info, err
			}
			last = r
		}
	}
	if info.Keys != want.Keys || info.LiveBytes != want.LiveBytes {
		return info, fmt.Errorf("%w: %d keys of %d bytes, the store says %d of %d", engine.ErrCorrupt, info.Keys, info.LiveBytes, want.Keys, want.LiveBytes)
	}
	return info, nil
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

// stateOf is the state that an engine stands at.
func stateOf(e engine.Engine) (*export.Rows, StoreInfo, error) {
	view, floor, err := standing(e)
	if err != nil {
		return nil, StoreInfo{}, err
	}
	rows := export.NewRows(e, view.Stamp, floor, view.Compact)
	rows.ExpectKeys(view.Keys)
	return rows, infoOf(&view), nil
}

func infoOf(v *mvcc.View) StoreInfo {
	return StoreInfo{Log: v.Log, Index: uint64(v.Log.Index), Stamp: uint64(v.Stamp), Revision: v.Revision, Compact: v.Compact, Keys: v.Keys, LiveBytes: v.LiveBytes}
}

// standing is where an engine stands, and the stamp of its compact revision.
func standing(e engine.Engine) (view mvcc.View, floor engine.Stamp, err error) {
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

// inRuns hands out rows as engine.Load takes them, and counts them. step counts the present
// keys: their number is known beforehand, and their rows take nearly all the time.
func inRuns(rows *export.Rows, info *StoreInfo, step *progress.Step) engine.Rows {
	var last []byte
	return func() ([]engine.Row, error) {
		var run []engine.Row
		for size := 0; size < export.ChunkBytes && rows.Next(); {
			r := rows.Row()
			if len(r.Value) > 0 && !bytes.Equal(r.Key, last) && r.Key[0] == row.PrefixKey {
				step.Add(1)
			}
			run, last = append(run, r), r.Key
			size += len(r.Key) + len(r.Value)
		}
		if err := rows.Err(); err != nil {
			return nil, err
		}
		if len(run) == 0 {
			return nil, io.EOF
		}
		info.Rows += int64(len(run))
		return run, nil
	}
}
