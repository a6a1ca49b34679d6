package bootstrap

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/quartet-kv/quartet/services/durable"
)

// These files exist in the data directory of a member whose cluster continues from restored or imported
// data. Each holds one decimal number, which becomes part of the identity of a new log.
const (
	EpochFile = "EPOCH"
	SeedFile  = "SEED"
)

// WriteEpoch creates EpochFile, which must not exist.
func WriteEpoch(dataDir string, epoch uint64) error { return writeNumber(dataDir, EpochFile, epoch) }

// ReadEpoch returns the epoch in EpochFile, or 1 if there is no such file.
func ReadEpoch(dataDir string) (uint64, error) {
	epoch, err := readNumber(dataDir, EpochFile, "epoch")
	return max(epoch, 1), err
}

// WriteSeed creates SeedFile, which must not exist. It does nothing if seed is 0.
func WriteSeed(dataDir string, seed uint64) error {
	if seed == 0 {
		return nil
	}
	return writeNumber(dataDir, SeedFile, seed)
}

// ReadSeed returns the seed ID in SeedFile, or 0 if there is no such file.
func ReadSeed(dataDir string) (uint64, error) { return readNumber(dataDir, SeedFile, "seed ID") }

// writeNumber creates a file, and makes it and dataDir durable.
func writeNumber(dataDir, name string, n uint64) error {
	if err := os.MkdirAll(dataDir, 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(dataDir, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, n)
	return errors.Join(err, f.Sync(), f.Close(), durable.SyncDir(dataDir), durable.SyncDir(filepath.Dir(dataDir)))
}

// readNumber returns 0 if the file does not exist.
func readNumber(dataDir, name, what string) (uint64, error) {
	raw, err := os.ReadFile(filepath.Join(dataDir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	n, err := strconv.ParseUint(strings.TrimSpace(string(raw)), 10, 64)
	if err != nil || n == 0 {
		return 0, fmt.Errorf("%s in %s: %q is not a valid %s", name, dataDir, raw, what)
	}
	return n, nil
}
