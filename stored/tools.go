package stored

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	dirlayout "github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
	"github.com/quartet-kv/quartet/stored/internal/offline"
)

// DirLayout describes the files in the data directory of a store.
func DirLayout() dirlayout.Layout { return datadir.Layout() }

// StoreInfo describes the store that an offline tool has read.
type StoreInfo struct {
	// Log is the position of the last log entry that the store contains.
	Log            logid.ID
	Index, Stamp   uint64
	Revision       int64
	Compact        int64
	Keys, Rows     int64
	LiveBytes      int64
	HistoryEntries int64
}

// Convert gives the store in a data directory an index of the engine to. The store must be stopped. If from is not empty,
// it must be the store's engine. After an interruption, another Convert or a start with the new engine does the work.
func Convert(dataDir, from, to string, log *slog.Logger, report progress.Func) (info StoreInfo, err error) {
	if from == to || to == "" || from == EngineMemory || to == EngineMemory {
		return info, fmt.Errorf("cannot convert from %q to %q: name two different durable engines", from, to)
	}
	if err := CheckDurableEngine(to); err != nil {
		return info, err
	}
	source, target := (&Config{DataDir: dataDir, Engine: from}).dir(log), (&Config{DataDir: dataDir, Engine: to}).dir(log)
	present, err := source.Detect()
	if err != nil {
		return info, err
	}
	source.Engine = cmp.Or(from, present, EngineBadger)
	found, err := offline.Convert(source, target, report)
	return StoreInfo(found), err
}

// Verify checks every file and every row of a store. The store must be stopped. Here and in the other
// tools, kind is the store's engine, and is detected if it is empty.
func Verify(dataDir, kind string, log *slog.Logger, report progress.Func) (info StoreInfo, err error) {
	dir, err := toolDir(dataDir, kind, log)
	if err != nil {
		return info, err
	}
	found, err := offline.Verify(dir, report)
	return StoreInfo(found), err
}

// Rebuild replaces the index of a store with one that it builds from the segments, and then
// verifies the store. The store must be stopped.
func Rebuild(dataDir, kind string, log *slog.Logger, report progress.Func) (info StoreInfo, err error) {
	dir, err := toolDir(dataDir, kind, log)
	if err != nil {
		return info, err
	}
	found, err := offline.Rebuild(dir, report)
	return StoreInfo(found), err
}

// SaveSnapshot writes a snapshot of a stopped store to path, and replaces any file there. The
// snapshot holds the state at the last checkpoint. After a clean shutdown, that is the final state. After a kill,
// the Raft log can have later writes; see Killed.
func SaveSnapshot(dataDir, kind, path string, log *slog.Logger, report progress.Func) (info StoreInfo, err error) {
	dir, err := toolDir(dataDir, kind, log)
	if err != nil {
		return info, err
	}
	found, err := offline.SaveSnapshot(dir, path, report)
	return StoreInfo(found), err
}

// SalvageOptions holds the options of Salvage.
type SalvageOptions = offline.SalvageOptions

// Salvaged describes the result of Salvage.
type Salvaged = offline.Salvaged

// Salvage writes the readable data of a corrupt store to a snapshot, and lists what is lost. The store
// must be stopped, and may be fenced. Salvage changes none of its files.
func Salvage(dataDir, kind string, o SalvageOptions, log *slog.Logger, report progress.Func) (Salvaged, error) {
	dir, err := toolDir(dataDir, kind, log)
	if err != nil {
		return Salvaged{}, err
	}
	return offline.Salvage(dir, o, report)
}

// SnapshotInfo describes the contents of a snapshot.
type SnapshotInfo = etcdfile.Info

// InspectSnapshot reads and checks a whole snapshot.
func InspectSnapshot(path string, unchecked bool, report progress.Func) (SnapshotInfo, error) {
	return offline.InspectSnapshot(path, unchecked, report)
}

// RestoreConfig holds the options of Restore.
type RestoreConfig struct {
	// File is a snapshot of etcd or Quartet. Unchecked accepts a file that does not end with a
	// checksum, such as a database copied from etcd's data directory.
	File      string
	Unchecked bool
	// DataDir and Engine are the values that the store will be started with. DataDir must not hold
	// a store. An empty Engine selects Badger.
	DataDir, Engine string
	// Epoch is the epoch of the new cluster's log.
	Epoch uint64
	// Bump is added to the snapshot's revision, and all earlier revisions are compacted. 0 keeps the
	// snapshot's revision and history.
	Bump int64
}

// Restore creates the store of a new cluster from a snapshot. If Restore fails or is killed while
// it writes, a store refuses to start in the directory.
func Restore(c RestoreConfig, log *slog.Logger, report progress.Func) (err error) {
	_, err = RestoreWithInfo(c, log, report)
	return err
}

// RestoreWithInfo is like Restore, and also describes the new store. The digest is that of the snapshot file.
func RestoreWithInfo(c RestoreConfig, log *slog.Logger, report progress.Func) (ImportInfo, error) {
	dir, err := toolDir(c.DataDir, c.Engine, log)
	if err != nil {
		return ImportInfo{}, err
	}
	result, err := offline.Restore(dir, c.options(), report)
	return ImportInfo(result), err
}

func (c RestoreConfig) options() offline.RestoreOptions {
	return offline.RestoreOptions{File: c.File, Unchecked: c.Unchecked, Epoch: c.Epoch, Bump: c.Bump}
}

// toolDir returns a data directory with the default memory limits. An empty kind selects the engine that the directory
// has, or Badger.
func toolDir(dataDir, kind string, log *slog.Logger) (*datadir.Dir, error) {
	dir := (&Config{DataDir: dataDir, Engine: kind}).dir(log)
	if kind != EngineMemory {
		if err := CheckDurableEngine(kind); err != nil {
			return nil, err
		}
	}
	has, err := dir.Detect()
	if err != nil {
		return nil, err
	}
	dir.Engine = cmp.Or(kind, has, EngineBadger)
	return dir, dir.CheckEngine()
}

// ImportInfo describes a finished store.
type ImportInfo struct {
	// Revision includes RestoreConfig.Bump.
	Revision, Keys, Leases int64
	// Digest is equal for stores that can form one cluster. It covers the revision, the compact
	// revision, the leases, the users and roles, and each key with its mod revision and size. Without
	// Shared, it also covers the snapshot and all events.
	Digest string
}

// SeedID returns the value for consensusd.Seed.ID. It is equal for stores that can form one cluster, and never 0.
// The store records it, and applies no log with another seed ID.
func (i ImportInfo) SeedID() uint64 { return etcdfile.Result(i).SeedID() }

// Killed reports whether the store in a data directory has stopped without a final checkpoint, so that its latest writes
// may be only in the Raft log. Releases up to 0.9.0 do not record that.
func Killed(dataDir string, log *slog.Logger) bool {
	dir, err := toolDir(dataDir, "", log)
	return err == nil && dir.Running()
}

// ErrCorrupt is wrapped by the error of Position for a store that is fenced or has corrupt segments.
var ErrCorrupt = engine.ErrCorrupt

// Position returns the cluster, the history, the origin, the log position and the lineage of a stopped store, which are
// zero if the directory holds no store. It detects the engine, and rebuilds a corrupt index.
func Position(dataDir string, log *slog.Logger) (*consensuspb.DeliverStart, error) {
	dir, err := toolDir(dataDir, "", log)
	if err != nil {
		return &consensuspb.DeliverStart{}, err
	}
	v, err := offline.LoadView(dir)
	if errors.Is(err, offline.ErrNoStore) {
		return &consensuspb.DeliverStart{}, nil
	}
	return &consensuspb.DeliverStart{
		After: v.Log.Proto(), ClusterId: v.ClusterID, History: v.History.ID, Origin: v.Origin.Proto(), Lineage: v.Lineage.Proto(),
	}, err
}
