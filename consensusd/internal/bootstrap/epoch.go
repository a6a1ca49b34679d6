package bootstrap

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// EpochFile exists in the data directory of a member whose cluster was restored from a snapshot.
const EpochFile = "EPOCH"

// WriteEpoch creates EpochFile, which must not exist.
func WriteEpoch(dataDir string, epoch uint64) error {
	if err := os.MkdirAll(dataDir, 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(dataDir, EpochFile), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, epoch)
	return errors.Join(err, f.Sync(), f.Close())
}

// ReadEpoch returns the epoch in EpochFile, or 1 if there is no such file.
func ReadEpoch(dataDir string) (uint64, error) {
	raw, err := os.ReadFile(filepath.Join(dataDir, EpochFile))
	if errors.Is(err, fs.ErrNotExist) {
		return 1, nil
	}
	if err != nil {
		return 0, err
	}
	epoch, err := strconv.ParseUint(strings.TrimSpace(string(raw)), 10, 64)
	if err != nil || epoch == 0 {
		return 0, fmt.Errorf("%s in %s: %q is not a valid epoch", EpochFile, dataDir, raw)
	}
	return epoch, nil
}
