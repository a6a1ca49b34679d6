package offline

import (
	"errors"
	"os"

	"github.com/quartet-kv/quartet/services/durable"
	"github.com/quartet-kv/quartet/services/progress"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// SaveSnapshot writes the state at the store's last checkpoint to path, in etcd's snapshot format.
func SaveSnapshot(d *datadir.Dir, path string, report progress.Func) (info datadir.Info, err error) {
	release, err := d.Lock()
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
	e, err := d.OpenAnyFormat(reporting(report))
	if errors.Is(err, rowstore.ErrIndex) {
		e, err = openWithNewIndex(d, report)
	}
	if err != nil {
		return info, err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	view, floor, err := datadir.LoadView(e)
	if err != nil {
		return info, err
	}
	part := path + ".part"
	if err := os.RemoveAll(part); err != nil { // of a try that was killed
		return info, err
	}
	report.Report("writing the snapshot", 0, 0)
	err = etcdfile.Write(part, etcdfile.Source{Rows: e, At: view.Stamp, Floor: floor, Meta: view.Meta, Proceed: func() error { return nil }})
	if err == nil {
		err = etcdfile.Seal(part)
	}
	if err == nil {
		err = durable.Rename(part, path)
	}
	if err != nil {
		return info, errors.Join(err, os.RemoveAll(part))
	}
	return datadir.InfoOf(&view), nil
}

func openWithNewIndex(d *datadir.Dir, report progress.Func) (datadir.Reader, error) {
	if err := d.DropIndex(); err != nil {
		return nil, err
	}
	return d.OpenAnyFormat(reporting(report))
}
