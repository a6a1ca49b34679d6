package consensusd

import (
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/consensusd/internal/bootstrap"
	"github.com/quartet-kv/quartet/services/lib/datadir"
)

// DirLayout describes the files in the data directory of consensusd.
func DirLayout() datadir.Layout {
	return datadir.Layout{
		State: []string{"????????????????.seg", bootstrap.MarkerFile, bootstrap.EpochFile, bootstrap.SeedFile},
		// SYNCED and a renamed BEGUN remain when an operator follows the advice for a missing log.
		Scratch: []string{"LOCK", "SYNCED", "????????????????.seg.tmp", bootstrap.MarkerFile + "?*", bootstrap.AsidePattern, bootstrap.KeptPattern},
	}
}

// Begun reports whether the member with this data directory has been bootstrapped. It then has, or
// once had, a log that holds the membership.
func Begun(dataDir string) bool {
	_, err := os.Stat(filepath.Join(dataDir, bootstrap.MarkerFile))
	return err == nil
}

// Unread reports whether no store has read from a log in this data directory, as after a restore. It is false if the
// directory cannot be read.
func Unread(dataDir string) bool {
	marker, err := bootstrap.DirAt(dataDir).ReadMarker()
	return err == nil && marker.Unread()
}

// Restored reports whether a data directory was made by a snapshot restore.
func Restored(dataDir string) bool {
	_, err := os.Stat(filepath.Join(dataDir, bootstrap.EpochFile))
	return err == nil
}

// SetEpoch sets the epoch of the log that will be created in dataDir. The stores of such a cluster start
// with restored data of that epoch. An empty store cannot replay the log from its first entry, and needs
// a state transfer.
func SetEpoch(dataDir string, epoch uint64) error { return bootstrap.DirAt(dataDir).WriteEpoch(epoch) }

// SetSeedID sets the seed ID of the log that will be created in dataDir; see Seed.ID. Call it before
// SetEpoch, so that a crash cannot leave a restored directory without the ID.
func SetSeedID(dataDir string, id uint64) error { return bootstrap.DirAt(dataDir).WriteSeed(id) }
