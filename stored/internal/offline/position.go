package offline

import (
	"errors"
	"fmt"
	"os"

	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// ErrNoStore is returned by LoadView if the directory holds no store of the engine.
var ErrNoStore = errors.New("there is no store")

// LoadView returns the view at the store's last checkpoint. It rebuilds a corrupt index. A fenced store counts as corrupt.
func LoadView(d *datadir.Dir) (v mvcc.View, err error) {
	release, err := d.Lock()
	if err == nil {
		defer release()
		err = d.Find()
	}
	if errors.Is(err, os.ErrNotExist) {
		return v, ErrNoStore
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
