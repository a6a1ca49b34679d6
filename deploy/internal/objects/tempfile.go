package objects

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"strings"

	"github.com/quartet-kv/quartet/services/lib/durable"
)

// tempPrefix begins the name of a temporary file. Temporary files are in the root, and their writers hold a lock on
// them. The kernel releases the lock when the writer dies, so an unlocked temporary file is abandoned.
const tempPrefix = ".quartet-tmp-"

// createTemp returns a new, locked temporary file and its name.
func createTemp(root *os.Root) (*os.File, string, error) {
	for range raceAttemptsMax {
		name := tempPrefix + rand.Text()
		f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
		if err != nil {
			return nil, "", err
		}
		// Another process can take the file for abandoned before it is locked. Other lock errors mean that the file
		// system has no locks, and then no process removes the file.
		if !errors.Is(durable.TryLock(f), durable.ErrLocked) {
			if _, err := root.Stat(name); !errors.Is(err, fs.ErrNotExist) {
				return f, name, nil
			}
		}
		f.Close()
	}
	return nil, "", errors.New("another process keeps removing new temporary files")
}

// removeAbandonedTemps frees the space that killed writers left behind. It ignores errors, because a remaining
// temporary file is never listed.
func removeAbandonedTemps(root *os.Root) {
	entries, _ := fs.ReadDir(root.FS(), ".")
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), tempPrefix) || !entry.Type().IsRegular() {
			continue
		}
		f, err := root.OpenFile(entry.Name(), os.O_WRONLY, 0)
		if err != nil {
			continue
		}
		if durable.TryLock(f) == nil {
			_ = root.Remove(entry.Name())
		}
		f.Close()
	}
}
