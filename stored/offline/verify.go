package offline

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// StoreInfo describes the store that a tool has read.
type StoreInfo struct{ datadir.Info }

// Verify checks every file and every row of a store.
func Verify(dataDir, engineName string, log *slog.Logger, report progress.Func) (info StoreInfo, err error) {
	d, release, err := lockDir(dataDir, engineName, log)
	if err != nil {
		return info, err
	}
	defer release()
	return verify(d, report)
}

// Rebuild replaces the index with one that it builds from the segments, and then verifies the store.
// It keeps an index that is the evidence of a stale manifest.
func Rebuild(dataDir, engineName string, log *slog.Logger, report progress.Func) (info StoreInfo, err error) {
	d, release, err := lockDir(dataDir, engineName, log)
	if err != nil {
		return info, err
	}
	defer release()
	if err := d.Find(); err != nil {
		return info, err
	}
	if d.IsFormat1() {
		return info, fmt.Errorf("%s has data format 1, which has no separate index; the next start converts it", d.StorePath())
	}
	if err := d.CheckSegments(); err != nil {
		return info, err
	}
	if err := d.DropIndex(); err != nil {
		return info, err
	}
	return verify(d, report)
}

func verify(d *datadir.Dir, report progress.Func) (info StoreInfo, err error) {
	if err := d.Find(); err != nil {
		return info, err
	}
	defer func() {
		if errors.Is(err, rowstore.ErrIndex) {
			err = fmt.Errorf("%w; the index holds no data of its own, and \"quartet store rebuild\" or the next start replaces it", err)
		} else if errors.Is(err, engine.ErrCorrupt) && !d.IsFormat1() {
			err = fmt.Errorf("%w; if the next start cannot repair the store, \"quartet store salvage\" saves its readable data", err)
		}
	}()
	store, err := d.OpenAnyFormat(reporting(report))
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
	info.Info, err = datadir.Inspect(store, "verifying the store", reporting(report))
	return info, err
}

func reporting(report progress.Func) datadir.ProceedFunc {
	return func(step string, done, total int64) error {
		report.Report(step, done, total)
		return nil
	}
}
