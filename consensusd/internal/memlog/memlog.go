// Package memlog is an in-memory node.Storage for tests. It combines raft.MemoryStorage with the log's
// metadata. A log can be reused by a restarted node, and never loses appended data. The tests of package
// raftlog cover torn writes.
package memlog

import (
	"errors"
	"math"
	"sync"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/consensusd/internal/node"
)

// Log implements node.Storage. The zero value is not usable; see New.
type Log struct {
	*raft.MemoryStorage
	// DiskBytes is the result of Room. It must not change while a node uses the log.
	DiskBytes uint64

	mu struct {
		sync.Mutex
		meta node.Meta
		size uint64
		fail error
	}
}

// New returns an empty log.
func New() *Log { return &Log{MemoryStorage: raft.NewMemoryStorage(), DiskBytes: math.MaxInt64} }

// Clone returns an independent copy of the log. No write may run at the same time.
func (l *Log) Clone() (*Log, error) {
	// These reads of a MemoryStorage cannot fail.
	hs, _, _ := l.MemoryStorage.InitialState()
	first, _ := l.FirstIndex()
	last, _ := l.LastIndex()
	term, _ := l.Term(first - 1)
	var entries []*raftpb.Entry
	if first <= last {
		entries, _ = l.Entries(first, last+1, math.MaxUint64)
	}
	var base *raftpb.Snapshot
	if first > 1 {
		base = &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(first - 1), Term: &term}}
	}
	c := New()
	meta, err := l.Meta()
	return c, errors.Join(err, c.SaveMeta(meta), c.Append(hs, entries, base))
}

// Fail makes every write from now on return err.
func (l *Log) Fail(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.fail = err
}

// InitialState implements raft.Storage.
func (l *Log) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	hs, _, err := l.MemoryStorage.InitialState()
	if err != nil {
		return nil, nil, err
	}
	meta, err := l.Meta()
	if err != nil {
		return nil, nil, err
	}
	hs, conf := meta.InitialState(hs)
	return hs, conf, nil
}

// Append implements node.Storage.
func (l *Log) Append(hs *raftpb.HardState, entries []*raftpb.Entry, snap *raftpb.Snapshot) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.fail != nil {
		return l.mu.fail
	}
	if snap != nil {
		if err := l.ApplySnapshot(snap); err != nil {
			return err
		}
		l.mu.size = 0
	}
	if err := l.replace(entries); err != nil {
		return err
	}
	if hs == nil {
		return nil
	}
	return l.SetHardState(hs)
}

// replace appends entries, in place of any at their indexes and after them.
func (l *Log) replace(entries []*raftpb.Entry) error {
	if len(entries) == 0 {
		return nil
	}
	last, err := l.LastIndex()
	if err != nil {
		return err
	}
	if from := entries[0].GetIndex(); from <= last {
		l.mu.size -= l.bytes(from, last+1)
	}
	if err := l.MemoryStorage.Append(entries); err != nil {
		return err
	}
	l.mu.size += l.bytes(entries[0].GetIndex(), entries[len(entries)-1].GetIndex()+1)
	return nil
}

// bytes is the size of the entries from lo to below hi that are there.
func (l *Log) bytes(lo, hi uint64) (sum uint64) {
	first, err := l.FirstIndex()
	if err != nil || max(lo, first) >= hi {
		return 0
	}
	entries, err := l.Entries(max(lo, first), hi, math.MaxUint64)
	if err != nil {
		panic(err) // they are in memory
	}
	for _, e := range entries {
		sum += uint64(len(e.Data))
	}
	return sum
}

// Truncate implements node.Storage.
func (l *Log) Truncate(below uint64) error {
	first, err := l.FirstIndex()
	if err != nil || below <= first {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.fail != nil {
		return l.mu.fail
	}
	l.mu.size -= l.bytes(first, below)
	return l.Compact(below - 1)
}

// SaveMeta implements node.Storage.
func (l *Log) SaveMeta(m node.Meta) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.meta = m
	return l.mu.fail
}

// Meta implements node.Storage.
func (l *Log) Meta() (node.Meta, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	snap, err := l.Snapshot()
	if err != nil {
		return node.Meta{}, err
	}
	return l.mu.meta.After(snap)
}

// TailStart implements node.Storage.
func (l *Log) TailStart(bytes uint64) uint64 {
	last, err := l.LastIndex()
	if err != nil {
		return 0
	}
	for i := last; ; i-- {
		e, err := l.Entries(i, i+1, 0)
		if err != nil || uint64(len(e[0].Data)) > bytes {
			return i + 1
		}
		bytes -= uint64(len(e[0].Data))
	}
}

// Size implements node.Storage: the payloads' bytes.
func (l *Log) Size() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.size
}

// Room implements node.Storage.
func (l *Log) Room() uint64 { return l.DiskBytes }
