package install

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// Config describes the data directory Etcd.DataDir and the member that starts on it.
type Config struct {
	FS     filesys.FS
	Etcd   etcddir.Config
	Layout datadir.Layout
	// SelfHeal reports that the member can get its data from its peers. It then never imports the same files twice.
	SelfHeal bool
	// Joins reports that the member never forms a cluster.
	Joins bool
	// Backup reports that the member can repeat a Background restore.
	Backup bool
	// WALDir is --wal-dir, or empty.
	WALDir string
}

func (c Config) path(entry string) string { return filepath.Join(c.Etcd.DataDir, entry) }

// Inspect collects the evidence for Decide. It changes nothing.
func Inspect(c Config) (s State, err error) {
	dir := c.Etcd.DataDir
	s.Unfinished = datadir.CheckFinished(dir)
	if s.Unfinished != nil {
		return s, nil
	}
	s.Used, err = c.Layout.Used(dir)
	if err != nil {
		return s, err
	}
	s.Log = consensusd.Begun(c.path(LogDir))
	if s.Used && c.logAtTarget() && missing(c.path(LogDir)) { // the operator has moved the log
		s.Log = consensusd.Begun(c.logTarget())
	}
	linkErr := CheckLogDisk(dir)
	if linkErr != nil {
		s.Used, s.Log = true, true
	}
	if !c.logAtTarget() {
		s.LogDisk = linkErr
	}
	s.Staged, s.Sealed = !missing(Background.In(dir)), !missing(sealed.In(dir))
	s.SealedData = len(present(sealed.In(dir), installed)) > 0
	if c.walEntry() != "" && c.logTarget() != "" {
		c.Layout.Scratch = append(slices.Clone(c.Layout.Scratch), c.walEntry())
	}
	s.Foreign, s.WAL = c.Layout.Check(dir), c.Etcd.HasWAL()
	s.Original = Original(dir)
	hadData := !s.Used && datadir.HasPlaceholder(dir) || !missing(c.path(MissingMarker))
	s.Missing = hadData && !hasLogFiles(c.path(LogDir)) && !c.logAtTarget()
	s.PutBack = isPutBack(dir)
	s.Record, s.RecordErr = ReadRecord(dir)
	s.Etcd, s.EtcdErr = etcddir.ReadFingerprint(c.Etcd)
	// Reading the WAL takes time, so it needs a sign of a restore.
	r := s.Record
	if s.Used && s.EtcdErr == nil && r.Record != nil && (r.Transaction == 0 || r.rewritten(s.Etcd)) {
		source, err := etcddir.Read(c.Etcd)
		s.Restored = err == nil && source.Restored
		if etcddir.IsUnreadable(err) {
			s.EtcdErr = err
		}
	}
	return s, nil
}

// Plan is the decision about a data directory, with its evidence.
type Plan struct {
	Config Config
	State  State
	Action Action
}

// NewPlan inspects a data directory and decides. It changes nothing.
func NewPlan(c Config) (p Plan, err error) {
	p.Config = c
	p.State, err = Inspect(c)
	if err == nil {
		p.Action, err = Decide(p.State, c)
	}
	if p.Action == Open { // the other actions install a new log
		err = c.checkLog()
	}
	return p, err
}

// Prepare is NewPlan for a member that starts. It commits a sealed restore, so the action is never Finish.
func Prepare(c Config) (Plan, error) {
	p, err := NewPlan(c)
	if p.Action != Finish {
		return p, err
	}
	if err := (&Work{fs: c.FS, dataDir: c.Etcd.DataDir, kind: sealed}).Commit(); err != nil {
		return Plan{}, fmt.Errorf("finish the restore in %s: %w", c.Etcd.DataDir, err)
	}
	return NewPlan(c)
}
