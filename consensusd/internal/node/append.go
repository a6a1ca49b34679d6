package node

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

// appender writes what raft wants stored, and sends what depended on it.
//
// Its queue is not bounded by itself: it never holds more than raft's limits
// on uncommitted and inflight bytes allow, and Raft must not wait for it.
type appender struct {
	storage Storage
	stored  func([]*raftpb.Message) // receives the responses for this member
	send    func([]*raftpb.Message)
	clock   clock.Clock
	seconds prometheus.Observer
	entries prometheus.Observer
	wake    chan struct{} // one token: the queue is not empty

	// since is when the write that is under way began, plus 1; 0: there is none.
	since atomic.Int64
	// queued is the storedBytes of the entries that have been pushed and not yet written.
	queued atomic.Int64
	// members is the index of the membership that is on disk.
	members atomic.Uint64
	// metaSaved is closed and replaced after each write of the metadata.
	metaSaved atomic.Pointer[chan struct{}]

	mu struct {
		sync.Mutex
		queue []*raftpb.Message // MsgStorageAppend
		chore chore
	}

	// The goroutine's own.
	term, vote uint64            // as stored
	unsaved    *raftpb.HardState // differs from what is stored in its commit only
}

// chore is what is to be done after the appends that are queued.
type chore struct {
	meta     *Meta
	truncate uint64 // 0: no
	commit   bool   // write the commit index, even without entries
}

// WriteObserver is an optional interface of Metrics.AppendSeconds. It receives the size of each write to
// the log, and the durations of the write and the sync; sync is 0 if the write needed none.
type WriteObserver interface {
	ObserveWrite(bytes int, write, sync time.Duration)
}

// writeReporter is an optional interface of a Storage that writes to a disk.
type writeReporter interface {
	OnWrite(func(bytes int, write, sync time.Duration))
}

func newAppender(s Storage, stored, send func([]*raftpb.Message), c clock.Clock, m Metrics) (*appender, error) {
	hs, _, err := s.InitialState()
	if err != nil {
		return nil, fmt.Errorf("read the log's hard state: %w", err)
	}
	if disk, ok := s.(writeReporter); ok {
		if o, ok := m.AppendSeconds.(WriteObserver); ok {
			disk.OnWrite(o.ObserveWrite)
		}
	}
	a := &appender{
		storage: s, stored: stored, send: send, clock: c, seconds: m.AppendSeconds, entries: m.AppendEntries, wake: make(chan struct{}, 1),
		term: hs.GetTerm(), vote: hs.GetVote(),
	}
	a.metaSaved.Store(new(make(chan struct{})))
	return a, nil
}

// writingFor is how long the storage has been busy with one write.
func (a *appender) writingFor() time.Duration {
	since := a.since.Load()
	if since == 0 {
		return 0
	}
	return a.clock.Now() - time.Duration(since-1)
}

// begin notes that the storage is busy; the returned function that it is not.
func (a *appender) begin() (end func()) {
	a.since.Store(int64(a.clock.Now()) + 1)
	return func() { a.since.Store(0) }
}

// push queues a MsgStorageAppend. A message that nothing waits for holds only a hard state. It does not wake
// the appender, and is written with the next message or by saveCommit.
func (a *appender) push(m *raftpb.Message) {
	a.queued.Add(int64(storedBytes(m.Entries)))
	a.mu.Lock()
	a.mu.queue = append(a.mu.queue, m)
	a.mu.Unlock()
	if len(m.Responses) > 0 {
		a.signal()
	}
}

// saveCommit has the commit index written.
func (a *appender) saveCommit() {
	a.mu.Lock()
	a.mu.chore.commit = true
	a.mu.Unlock()
	a.signal()
}

// saveMeta queues metadata; truncate, if not 0, comes after it.
func (a *appender) saveMeta(m Meta, truncate uint64) {
	a.mu.Lock()
	a.mu.chore.meta = &m
	a.mu.chore.truncate = max(a.mu.chore.truncate, truncate)
	a.mu.Unlock()
	a.signal()
}

func (a *appender) signal() {
	select {
	case a.wake <- struct{}{}:
	default:
	}
}

func (a *appender) take() ([]*raftpb.Message, chore) {
	a.mu.Lock()
	defer a.mu.Unlock()
	queue, c := a.mu.queue, a.mu.chore
	a.mu.queue, a.mu.chore = nil, chore{}
	return queue, c
}

// run writes until ctx ends or a write fails.
func (a *appender) run(ctx context.Context) error {
	for {
		select {
		case <-a.wake:
		case <-ctx.Done():
			// What is queued was promised to nobody; only what was held back is written.
			_, c := a.take()
			c.commit = true
			return a.do(c)
		}
		if err := a.step(); err != nil {
			return err
		}
	}
}

// step works off what is queued.
func (a *appender) step() error {
	queue, c := a.take()
	if err := a.write(queue); err != nil {
		return err
	}
	return a.do(c)
}

// write makes the queue durable with one append, then sends what waited for it.
func (a *appender) write(queue []*raftpb.Message) error {
	if len(queue) == 0 {
		return nil
	}
	var entries []*raftpb.Entry
	var snap *raftpb.Snapshot
	var bytes uint64
	sync := false
	for _, m := range queue {
		bytes += storedBytes(m.Entries)
		if s := m.GetSnapshot(); s != nil && !raft.IsEmptySnap(s) {
			snap, entries = s, nil
		}
		if m.GetTerm() != 0 || m.GetVote() != 0 || m.GetCommit() != 0 {
			a.unsaved = &raftpb.HardState{Term: m.Term, Vote: m.Vote, Commit: m.Commit}
			sync = sync || m.GetTerm() != a.term || m.GetVote() != a.vote
		}
		entries = overlay(entries, m.Entries)
	}
	if sync || len(entries) > 0 || snap != nil {
		if err := a.append(entries, snap); err != nil {
			return err
		}
	}
	a.queued.Add(-int64(bytes))
	a.acknowledge(queue)
	return nil
}

func (a *appender) append(entries []*raftpb.Entry, snap *raftpb.Snapshot) error {
	defer a.begin()()
	begin := time.Now()
	hs := a.unsaved
	if err := a.storage.Append(hs, entries, snap); err != nil {
		return fmt.Errorf("append %d entries: %w", len(entries), err)
	}
	a.seconds.Observe(time.Since(begin).Seconds())
	a.entries.Observe(float64(len(entries)))
	if hs != nil {
		a.term, a.vote = hs.GetTerm(), hs.GetVote()
	}
	a.unsaved = nil
	return nil
}

// acknowledge sends the responses of the queue, in order: those for this
// member to Raft, the others to the peers.
func (a *appender) acknowledge(queue []*raftpb.Message) {
	var local, remote []*raftpb.Message
	for _, m := range queue {
		for _, r := range m.Responses {
			if r.GetTo() == m.GetFrom() {
				local = append(local, r)
			} else {
				remote = append(remote, r)
			}
		}
	}
	if len(remote) > 0 {
		a.send(remote)
	}
	if len(local) > 0 {
		a.stored(local)
	}
}

func (a *appender) do(c chore) error {
	if c.commit && a.unsaved != nil {
		if err := a.append(nil, nil); err != nil {
			return err
		}
	}
	if c.meta == nil && c.truncate == 0 {
		return nil
	}
	defer a.begin()()
	if c.meta != nil {
		if err := a.storage.SaveMeta(*c.meta); err != nil {
			return fmt.Errorf("save metadata at %d: %w", c.meta.Applied, err)
		}
		a.members.Store(c.meta.State.Index)
		close(*a.metaSaved.Swap(new(make(chan struct{}))))
	}
	if c.truncate != 0 {
		if err := a.storage.Truncate(c.truncate); err != nil {
			return fmt.Errorf("truncate below %d: %w", c.truncate, err)
		}
	}
	return nil
}

// overlay appends more to entries, which it owns; where they overlap, more is
// the newer.
//
//	[4 5 6] + [7 8] = [4 5 6 7 8]
//	[4 5 6] + [5]   = [4 5]
//	[4 5 6] + [3 4] = [3 4]
func overlay(entries, more []*raftpb.Entry) []*raftpb.Entry {
	if len(entries) == 0 || len(more) == 0 {
		return append(entries, more...)
	}
	first, next := entries[0].GetIndex(), more[0].GetIndex()
	if next <= first {
		return append(entries[:0], more...)
	}
	return append(entries[:next-first], more...)
}
