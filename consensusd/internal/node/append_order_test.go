package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// stepRecorder is a Storage in term 1 without a vote. It records the steps of an appender, and fails the one named by fail.
type stepRecorder struct {
	Storage
	steps []string
	fail  string
}

func (r *stepRecorder) record(step string) error {
	r.steps = append(r.steps, step)
	if step == r.fail {
		return syscall.EIO
	}
	return nil
}

func (*stepRecorder) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	return &raftpb.HardState{Term: new(uint64(1))}, nil, nil
}

func (r *stepRecorder) Append(hs *raftpb.HardState, entries []*raftpb.Entry, snap *raftpb.Snapshot) error {
	return r.record(appendStep(hs.GetTerm(), hs.GetVote(), len(entries), snap != nil))
}

func (r *stepRecorder) SaveMeta(Meta) error   { return r.record("metadata") }
func (r *stepRecorder) Truncate(uint64) error { return r.record("truncation") }

func appendStep(term, vote uint64, entries int, snapshot bool) string {
	return fmt.Sprintf("term %d, vote %d, %d entries, snapshot %t", term, vote, entries, snapshot)
}

func (r *stepRecorder) appender(t *testing.T) *appender {
	respond := func(step string) func([]*raftpb.Message) {
		return func([]*raftpb.Message) { r.steps = append(r.steps, step) }
	}
	ignore := prometheus.ObserverFunc(func(float64) {})
	a, err := newAppender(r, respond("local"), respond("remote"), clock.Real(), Metrics{AppendSeconds: ignore, AppendEntries: ignore})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// withResponses gives a message one response for the local member and one for a peer.
func withResponses(m *raftpb.Message) *raftpb.Message {
	m.From = new(uint64(1))
	m.Responses = []*raftpb.Message{{To: m.From}, {To: new(uint64(2))}}
	return m
}

func storeState(term, vote uint64) *raftpb.Message {
	return withResponses(&raftpb.Message{Term: &term, Vote: &vote})
}

func TestAppenderRespondsOnlyAfterASuccessfulWrite(t *testing.T) {
	type queue = []*raftpb.Message
	entry := withResponses(&raftpb.Message{Entries: []*raftpb.Entry{{Index: new(uint64(1))}}})
	snapshot := withResponses(&raftpb.Message{Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(9))}}})
	for name, c := range map[string]struct {
		queue queue
		write string
	}{
		"vote":               {queue{storeState(1, 2)}, appendStep(1, 2, 0, false)},
		"term":               {queue{storeState(2, 0)}, appendStep(2, 0, 0, false)},
		"vote among others":  {queue{storeState(1, 0), storeState(1, 2), {}}, appendStep(1, 2, 0, false)},
		"entry":              {queue{entry}, appendStep(0, 0, 1, false)},
		"vote and entry":     {queue{storeState(1, 2), entry, {}}, appendStep(1, 2, 1, false)},
		"snapshot":           {queue{snapshot}, appendStep(0, 0, 0, true)},
		"entry and snapshot": {queue{entry, snapshot}, appendStep(0, 0, 0, true)},
	} {
		steps := []string{c.write, "remote", "local", "metadata", "truncation"}
		for _, failing := range []string{c.write, "metadata", "truncation"} {
			synctest.Test(t, func(t *testing.T) {
				r := &stepRecorder{fail: failing}
				a := r.appender(t)
				for _, m := range c.queue {
					a.push(m)
				}
				a.saveMeta(Meta{}, 1)
				err := a.run(t.Context())
				want := steps[:slices.Index(steps, failing)+1]
				if !errors.Is(err, syscall.EIO) || !slices.Equal(r.steps, want) {
					t.Errorf("%s: steps %q and error %v, want %q and the error of the last step", name, r.steps, err, want)
				}
			})
		}
	}
}

func TestAppenderWritesEachChangeOfTermOrVote(t *testing.T) {
	r := &stepRecorder{}
	a := r.appender(t)
	for _, m := range []*raftpb.Message{storeState(1, 2), storeState(2, 0), storeState(2, 2), storeState(3, 2)} {
		r.steps = nil
		err := errors.Join(a.write([]*raftpb.Message{m}), a.write([]*raftpb.Message{m}))
		want := []string{appendStep(m.GetTerm(), m.GetVote(), 0, false), "remote", "local", "remote", "local"}
		if err != nil || !slices.Equal(r.steps, want) {
			t.Errorf("steps %q and error %v, want %q", r.steps, err, want)
		}
	}
}

func TestStoppingAppenderSavesTheCommitIndexAndAcknowledgesNothing(t *testing.T) {
	r := &stepRecorder{fail: appendStep(1, 0, 0, false)}
	a := r.appender(t)
	a.unsaved = &raftpb.HardState{Term: new(uint64(1)), Commit: new(uint64(5))}
	a.mu.queue = []*raftpb.Message{storeState(1, 2)}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := a.run(ctx)
	if !errors.Is(err, syscall.EIO) || len(r.steps) != 1 {
		t.Errorf("steps %q and error %v, want only the failed write", r.steps, err)
	}
}

func TestDiskStoragePassesEachWriteToTheLog(t *testing.T) {
	log, err := raftlog.Create(raftlog.Options{Dir: t.TempDir(), SegmentBytes: 4096}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	s := &DiskStorage{Log: log}
	term := new(uint64(1))
	entries := []*raftpb.Entry{{Index: new(uint64(1)), Term: term}, {Index: new(uint64(2)), Term: term}}
	err = errors.Join(s.Append(&raftpb.HardState{Term: term, Vote: new(uint64(7))}, entries, nil), s.SaveMeta(Meta{Applied: 2}), s.Truncate(2))
	if err != nil {
		t.Fatal(err)
	}
	first, _ := s.FirstIndex()
	hs, _, err := s.InitialState()
	if err != nil || first != 2 || hs.GetTerm() != 1 || hs.GetVote() != 7 || hs.GetCommit() != 2 {
		t.Errorf("first index %d, hard state %v, error %v; want index 2, term 1, vote 7 and commit index 2", first, hs, err)
	}
}
