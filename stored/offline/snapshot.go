package offline

import (
	"errors"
	"log/slog"
	"os"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// SaveSnapshot writes the state at the store's last checkpoint to path, in etcd's snapshot format, and replaces any
// file there. After a kill, the Raft log can have later writes; see Killed. SaveSnapshot rebuilds a corrupt index, which
// any read can reveal.
func SaveSnapshot(dataDir, engineName, path string, log *slog.Logger, report progress.Func) (info StoreInfo, err error) {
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
	info, err = writeSnapshot(d, part, report)
	if errors.Is(err, rowstore.ErrIndex) {
		if err = d.DropIndex(); err == nil {
			info, err = writeSnapshot(d, part, report)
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

// writeSnapshot opens the store, replaces the file at path with its snapshot, and closes the store.
func writeSnapshot(d *datadir.Dir, path string, report progress.Func) (info StoreInfo, err error) {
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
