package offline

import (
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// SaveSnapshot writes the state at the store's last checkpoint to path, in etcd's snapshot format, and replaces any
// file there. The snapshot includes any later entries of the Raft log, which needs room for a copy of the store beside
// path. SaveSnapshot rebuilds a corrupt index, which any read can reveal.
func SaveSnapshot(dataDir, engineName, path string, later []*consensuspb.Entry, log *slog.Logger, report progress.Func) (info StoreInfo, err error) {
	d, release, err := lockDir(dataDir, engineName, log)
	if err != nil {
		return info, err
	}
	defer release()
	if err := d.Find(); err != nil {
		return info, err
	}
	if err := d.RefuseFenced(); err != nil {
		return info, err
	}
	part := path + ".part"
	info, err = writeSnapshot(d, part, later, report)
	if errors.Is(err, rowstore.ErrIndex) {
		if err = d.DropIndex(); err == nil {
			info, err = writeSnapshot(d, part, later, report)
		}
	}
	if err == nil {
		err = durable.Rename(part, path)
	}
	if err != nil {
		return StoreInfo{}, errors.Join(err, os.RemoveAll(part))
	}
	return info, nil
}

// writeSnapshot replaces the file at path with a snapshot of the closed store and any later entries.
func writeSnapshot(d *datadir.Dir, path string, later []*consensuspb.Entry, report progress.Func) (info StoreInfo, err error) {
	if later != nil {
		report.Report("applying the Raft log", 0, 0)
		copied := newDir(path+".store", d.Engine, d.Log)
		defer os.RemoveAll(copied.DataDir)
		err = errors.Join(os.RemoveAll(copied.DataDir), os.Mkdir(copied.DataDir, 0o700), replay(d, copied, later)) // a killed run leaves it
		if err != nil {
			return info, fmt.Errorf("apply the Raft log to a copy of the store: %w", err)
		}
		d = copied
	}
	e, err := d.OpenAnyFormat(reporting(report))
	if err != nil {
		return info, err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	view, floor, err := datadir.LoadView(e)
	if err != nil {
		return info, err
	}
	if err := os.RemoveAll(path); err != nil {
		return info, err
	}
	report.Report("writing the snapshot", 0, 0)
	return StoreInfo{datadir.InfoOf(&view)}, etcdfile.Write(path, etcdfile.Source{Rows: e, At: view.Stamp, Floor: floor, Meta: view.Meta})
}
