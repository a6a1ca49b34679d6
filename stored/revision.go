package stored

import (
	"errors"
	"log/slog"

	"github.com/quartet-kv/quartet/stored/internal/offline"
)

// Revision returns the revision of a stopped store at its last checkpoint, or 0 if the directory holds no store.
// It detects the engine.
func Revision(dataDir string, log *slog.Logger) (int64, error) {
	dir, err := toolDir(dataDir, "", log)
	if err != nil {
		return 0, err
	}
	v, err := offline.LoadView(dir)
	if errors.Is(err, offline.ErrNoStore) {
		return 0, nil
	}
	return v.Revision, err
}
