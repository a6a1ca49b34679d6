package offline

import (
	"errors"
	"io/fs"
	"os"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
)

// replay copies a store to the directory of copied, and applies entries there. The original must not get them, because
// they may be uncommitted.
func replay(original, copied *datadir.Dir, entries []*consensuspb.Entry) (err error) {
	// The struct hides ReadLink, so no symbolic link in the copy can lead to the original's files.
	err = os.CopyFS(copied.StorePath(), struct{ fs.FS }{os.DirFS(original.StorePath())})
	if err != nil {
		return err
	}
	rows, err := copied.Open(datadir.Quietly)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, rows.Close()) }()
	view, err := mvcc.LoadView(rows)
	if err != nil {
		return err
	}
	keys := keyspace.New(keyspace.Config{})
	keys.Begin().Commit(view.Revision)
	machine, err := apply.Load(mvcc.New(keys, rows, view), view)
	if err != nil {
		return err
	}
	_, err = machine.Apply(&consensuspb.DeliverResponse{ClusterId: view.ClusterID, Epoch: uint64(view.History.Epoch), Entries: entries})
	if err != nil {
		return err
	}
	position, err := machine.Seal()
	return errors.Join(err, rows.Checkpoint(position))
}
