package bootstrap

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// These files exist in the data directory of a member whose cluster continues from restored or imported
// data. Each holds one decimal number, which becomes part of the identity of a new log.
const (
	EpochFile = "EPOCH"
	SeedFile  = "SEED"
)

// WriteEpoch creates EpochFile, which must not exist.
func (d Dir) WriteEpoch(epoch uint64) error { return d.writeNumber(EpochFile, epoch) }

// ReadEpoch returns the epoch in EpochFile, or 1 if there is no such file.
func (d Dir) ReadEpoch() (uint64, error) {
	epoch, err := d.readNumber(EpochFile, "epoch")
	return max(epoch, 1), err
}

// WriteSeed creates SeedFile, which must not exist. It does nothing if seed is 0.
func (d Dir) WriteSeed(seed uint64) error {
	if seed == 0 {
		return nil
	}
	return d.writeNumber(SeedFile, seed)
}

// ReadSeed returns the seed ID in SeedFile, or 0 if there is no such file.
func (d Dir) ReadSeed() (uint64, error) { return d.readNumber(SeedFile, "seed ID") }

// writeNumber creates a file, and makes it and the directory durable.
func (d Dir) writeNumber(name string, n uint64) error {
	if err := d.FS.MkdirAll(d.Path, filesys.DirMode); err != nil {
		return err
	}
	if err := filesys.WriteFile(d.FS, filepath.Join(d.Path, name), os.O_EXCL|os.O_SYNC, fmt.Appendln(nil, n)); err != nil {
		return err
	}
	return errors.Join(durable.SyncDirIn(d.FS, d.Path), durable.SyncDirIn(d.FS, filepath.Dir(d.Path)))
}

// readNumber returns 0 if the file does not exist.
func (d Dir) readNumber(name, what string) (uint64, error) {
	raw, exists, err := d.read(name)
	if !exists || err != nil {
		return 0, err
	}
	n, err := strconv.ParseUint(strings.TrimSpace(string(raw)), 10, 64)
	if err != nil || n == 0 {
		return 0, fmt.Errorf("%s in %s: %q is not a valid %s", name, d.Path, raw, what)
	}
	return n, nil
}
