package offline

import (
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

var errNoStore = errors.New("there is no store")

// Position returns the cluster, the history, the origin, the log position and the lineage of a store. They are zero if
// the directory holds no store. The error wraps engine.ErrCorrupt if the store is fenced or has corrupt segments.
func Position(dataDir string, log *slog.Logger) (*consensuspb.DeliverStart, error) {
	v, err := lastCheckpoint(dataDir, log)
	if errors.Is(err, errNoStore) {
		return &consensuspb.DeliverStart{}, nil
	}
	return &consensuspb.DeliverStart{
		After:     v.Log.Proto(),
		ClusterId: v.ClusterID,
		History:   v.History.ID,
		Origin:    v.Origin.Proto(),
		Lineage:   v.Lineage.Proto(),
	}, err
}

// Revision returns the revision of a store at its last checkpoint, or 0 if the directory holds no store.
func Revision(dataDir string, log *slog.Logger) (int64, error) {
	v, err := lastCheckpoint(dataDir, log)
	if errors.Is(err, errNoStore) {
		return 0, nil
	}
	return v.Revision, err
}

// Killed reports whether a store has stopped without a final checkpoint, so that its latest writes may be only in the
// Raft log. Releases up to 0.9.0 do not record that.
func Killed(dataDir string, log *slog.Logger) bool {
	d, err := detectDir(dataDir, "", log)
	return err == nil && d.Running()
}

// lastCheckpoint returns the view at a store's last checkpoint. It rebuilds a corrupt index. A fenced store counts as corrupt.
func lastCheckpoint(dataDir string, log *slog.Logger) (v mvcc.View, err error) {
	d, release, err := lockDir(dataDir, "", log)
	if err == nil {
		defer release()
		err = d.Find()
	}
	if errors.Is(err, os.ErrNotExist) {
		return v, errNoStore
	} else if err != nil {
		return v, err
	}
	if note, _ := d.Fenced(); note != nil { // if the note is not readable, neither is the store
		return v, fmt.Errorf("%w: %s", engine.ErrCorrupt, note.Reason)
	}
	v, err = loadView(d)
	if errors.Is(err, rowstore.ErrIndex) {
		if err = d.DropIndex(); err == nil {
			v, err = loadView(d)
		}
	}
	return v, err
}

func loadView(d *datadir.Dir) (v mvcc.View, err error) {
	rows, err := d.OpenAnyFormat(datadir.Quietly)
	if err != nil {
		return v, err
	}
	v, err = mvcc.LoadView(rows)
	return v, errors.Join(err, rows.Close())
}
