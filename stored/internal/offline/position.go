package offline

import (
	"errors"
	"os"

	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
)

// ErrNoStore is returned by Position if the directory holds no store of the engine.
var ErrNoStore = errors.New("there is no store")

// Position returns the log position of the store's last checkpoint.
func Position(d *datadir.Dir) (logid.ID, error) {
	release, err := d.Lock()
	if err == nil {
		defer release()
		err = d.Find()
	}
	if errors.Is(err, os.ErrNotExist) {
		return logid.ID{}, ErrNoStore
	}
	if err := errors.Join(err, d.RefuseFenced()); err != nil {
		return logid.ID{}, err
	}
	rows, err := d.OpenAnyFormat(datadir.Quietly)
	if err != nil {
		return logid.ID{}, err
	}
	at := rows.Synced().Log
	return at, rows.Close()
}
