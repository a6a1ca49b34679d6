package etcdimport

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/services/datadir"
)

// Config describes a member's data directory.
type Config struct {
	Etcd etcddir.Config
	// ConsensusDir and StoreDir are Quartet's directories within Etcd.DataDir, and Layout describes them.
	ConsensusDir, StoreDir string
	Layout                 datadir.Layout
	Engine                 string
	// ForceNewCluster imports this member's data without asking its peers.
	ForceNewCluster bool
	// SelfHeal reports that the member can get its data from its peers. It then never imports the same files twice.
	SelfHeal bool
}

// scratchName is the directory for the copy of etcd's database and for the store until it is chosen.
const scratchName = "etcd-import.tmp"

// Entries matches the entries that this package creates in a data directory, for datadir.Layout.
const Entries = "etcd-import.*"

// Plan is what a start has to do with etcd's files.
type Plan struct {
	config Config
	record record
	// recordErr is why the record cannot be read. It is set only with SelfHeal.
	recordErr error
	files     etcddir.Fingerprint
	// unreadable reports that etcd's database exists, but files does not describe it.
	unreadable bool
	// source is nil if there is nothing to import.
	source *etcddir.Dir
	// replace reports that the directory holds data of Quartet, which the import replaces.
	replace bool
}

// NewPlan inspects a data directory and changes nothing. It returns an error if a member must not
// start on the directory.
func NewPlan(c Config) (*Plan, error) {
	dir := c.Etcd.DataDir
	used, err := c.Layout.Used(dir)
	if err != nil {
		return nil, err
	}
	p := &Plan{config: c}
	if p.record, p.recordErr = readRecord(dir); p.recordErr != nil && !c.SelfHeal {
		return nil, p.recordErr
	}
	p.files, err = etcddir.ReadFingerprint(c.Etcd)
	switch {
	case errors.Is(err, etcddir.ErrInUse):
		return nil, fmt.Errorf("%s: %w", dir, err)
	case used && !p.record.pending():
		if p.unreadable = err != nil; p.unreadable { // the member does not need etcd's files
			return p, nil
		}
		return p, p.planRestart()
	case c.SelfHeal && c.Etcd.HasWAL() && p.mayBeOutdated(err == nil):
		p.unreadable = err != nil
		return p, nil
	case c.Etcd.HasWAL():
		p.replace = used
		p.source, err = etcddir.Read(c.Etcd)
		return p, err
	case p.record.pending():
		return nil, fmt.Errorf("the import of etcd's data in %s is not complete, and the WAL in %s is gone: "+
			"put etcd's files back, or use another --data-dir", dir, c.Etcd.WALDir)
	}
	return p, datadir.AdviseRestore(c.Layout.Check(dir), "", "--engine", c.Engine)
}

// mayBeOutdated reports whether the member may have served clients since etcd's files were last written.
// readable is false if those files have no fingerprint.
func (p *Plan) mayBeOutdated(readable bool) bool {
	return p.recordErr != nil || p.record.GetTransaction() != 0 && !p.record.pending() && (!readable || p.unchanged())
}

// Imports reports whether the start imports etcd's data.
func (p *Plan) Imports() bool { return p.source != nil }

// planRestart decides between the member's own data and files of etcd that have changed since the last start.
func (p *Plan) planRestart() error {
	// Release 0.1.0 wrote no record. It bootstrapped beside etcd's files, and clients may have written since.
	if p.record.Record == nil || p.files.Transaction == 0 {
		return nil
	}
	if p.record.Transaction == 0 || !p.record.copied && p.files.Modified != p.record.Modified {
		if source, err := etcddir.Read(p.config.Etcd); err == nil && source.Restored {
			p.source, p.replace = source, true
			return nil
		}
	}
	if p.files.Transaction == p.record.Transaction {
		return nil
	}
	c := p.config
	return fmt.Errorf("etcd or one of its tools has changed %s since Quartet last ran, so each may hold writes that the other lacks. "+
		"To keep Quartet's data, move that directory away. To import etcd's data, move %s and %s away on every member",
		c.Etcd.MemberDir(), c.ConsensusDir, c.StoreDir)
}

// unchanged reports whether the record describes etcd's present files.
func (p *Plan) unchanged() bool {
	return p.record.Record != nil && p.record.Transaction == p.files.Transaction && (p.record.copied || p.record.Modified == p.files.Modified)
}

func (p *Plan) scratchDir() string { return filepath.Join(p.config.Etcd.DataDir, scratchName) }
