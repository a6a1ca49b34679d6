package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
	"github.com/quartet-kv/quartet/deploy/internal/objects"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/progress"
)

var errDown = errors.New("the fake is down")

// memoryTarget is an objects.Store in memory.
type memoryTarget struct {
	mu    sync.Mutex
	files map[string][]byte
	down  bool
	// refuse, unless nil, decides whether an operation fails. It runs with mu held.
	refuse func(operation, name string, size int) bool
	// baseDelay is how long the upload of a base takes.
	baseDelay time.Duration
	// states, unless nil, receives the files after every change. Each is a state that a kill could leave.
	states *[]map[string][]byte
}

func (m *memoryTarget) with(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

func (m *memoryTarget) refuses(operation, name string, size int) (refused bool) {
	m.with(func() { refused = m.refuse != nil && m.refuse(operation, name, size) })
	return refused
}

func (m *memoryTarget) change(ctx context.Context, f func()) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.down || ctx.Err() != nil {
		return errDown
	}
	f()
	if m.states != nil {
		*m.states = append(*m.states, maps.Clone(m.files))
	}
	return nil
}

func (m *memoryTarget) Put(ctx context.Context, name string, r io.ReadSeeker, _ int64) error {
	data, err := io.ReadAll(r)
	if err == nil && m.baseDelay > 0 && strings.HasSuffix(name, ".base") {
		err = clock.Sleep(ctx, m.baseDelay)
	}
	if err != nil {
		return err
	}
	if m.refuses("put", name, len(data)) {
		return errDown
	}
	return m.change(ctx, func() { m.files[name] = data })
}

func (m *memoryTarget) Delete(ctx context.Context, name string) error {
	if m.refuses("delete", name, 0) {
		return errDown
	}
	return m.change(ctx, func() { delete(m.files, name) })
}

func (m *memoryTarget) Get(_ context.Context, name string) (io.ReadCloser, error) {
	if m.refuses("get", name, 0) {
		return nil, errDown
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	data, ok := m.files[name]
	switch {
	case m.down:
		return nil, errDown
	case !ok:
		return nil, fs.ErrNotExist
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

func (m *memoryTarget) List(_ context.Context, prefix, after string) iter.Seq2[objects.Object, error] {
	return func(yield func(objects.Object, error) bool) {
		if m.refuses("list", prefix, 0) {
			yield(objects.Object{}, errDown)
			return
		}
		files := m.clone().files
		for _, name := range slices.Sorted(maps.Keys(files)) {
			if strings.HasPrefix(name, prefix) && name > after && !yield(objects.Object{Name: name, Size: int64(len(files[name]))}, nil) {
				return
			}
		}
	}
}

func (m *memoryTarget) clone() *memoryTarget {
	m.mu.Lock()
	defer m.mu.Unlock()
	return &memoryTarget{files: maps.Clone(m.files)}
}

func (m *memoryTarget) names(suffix string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.clone().files)), func(name string) bool { return !strings.HasSuffix(name, suffix) })
}

// state is the content of a fake snapshot, and the Importer that a restore fills.
type state struct {
	Rev  int64
	Keys map[string]string
	TTLs map[int64]int64
	Auth string
}

func (s *state) Revision() int64     { return s.Rev }
func (s *state) Grant(id, ttl int64) { s.TTLs[id] = ttl }
func (s *state) Revoke(id int64)     { delete(s.TTLs, id) }
func (s *state) Leases() []int64     { return slices.Sorted(maps.Keys(s.TTLs)) }

func (s *state) Apply(revision int64, events []*mvccpb.Event) error {
	if s.Rev++; revision != s.Rev {
		return fmt.Errorf("got revision %d, want %d", revision, s.Rev)
	}
	for _, e := range events {
		if kv := e.Kv; e.Type == mvccpb.Event_DELETE {
			delete(s.Keys, string(kv.Key))
		} else {
			s.Keys[string(kv.Key)] = fmt.Sprint(string(kv.Value), kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
		}
	}
	return nil
}

// fakeSource starts at revision 1. The witness of a revision is the history in which it was written.
type fakeSource struct {
	mu        sync.Mutex
	cluster   uint64
	history   byte
	events    [][]*mvccpb.Event // by revision
	witnesses []byte            // by revision
	compacted int64
	ttls      map[int64]int64
	auth      string
	// exportsAuth is false for a source like etcd.
	exportsAuth bool
	down        bool
	delivered   int64
	// hidesHistory is true for a source like etcd, which has no history ID.
	hidesHistory bool
	// onSnapshot runs at the start of each snapshot.
	onSnapshot func()
	// snapshotDelay is added to the download of a snapshot.
	snapshotDelay time.Duration
}

func newFakeSource() *fakeSource {
	return &fakeSource{cluster: 7, events: make([][]*mvccpb.Event, 2), witnesses: make([]byte, 2), ttls: map[int64]int64{}}
}

func (s *fakeSource) with(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *fakeSource) revision() (revision int64) {
	s.with(func() { revision = int64(len(s.events) - 1) })
	return revision
}

// write adds a transaction of a put and a delete.
func (s *fakeSource) write() {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := int64(len(s.events))
	put := &mvccpb.KeyValue{Key: fmt.Append(nil, r%7), Value: fmt.Append(nil, "v", s.history), CreateRevision: r / 2, ModRevision: r, Version: r % 5, Lease: -r % 3}
	s.events = append(s.events, []*mvccpb.Event{{Kv: put}, {Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{Key: fmt.Append(nil, (r+3)%7), ModRevision: r}}})
	s.witnesses = append(s.witnesses, s.history)
}

func (s *fakeSource) restoreTo(revision int64) {
	s.with(func() {
		s.events, s.witnesses, s.history = s.events[:revision+1], s.witnesses[:revision+1], s.history+1
	})
}

func (s *fakeSource) at(revision int64) *state {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := &state{Rev: 1, Keys: map[string]string{}, TTLs: maps.Clone(s.ttls), Auth: s.auth}
	for r := int64(2); r <= revision; r++ {
		_ = st.Apply(r, s.events[r]) // the revisions are consecutive
	}
	return st
}

func (s *fakeSource) positionLocked(revision int64) follow.Position {
	return follow.Position{ClusterID: s.cluster, Revision: revision, Witness: []byte{s.witnesses[revision]}}
}

func (s *fakeSource) Snapshot(_ context.Context, _, path string, _ progress.Func) (position follow.Position, err error) {
	var hook func()
	if s.with(func() { hook = s.onSnapshot }); hook != nil {
		hook()
	}
	st := s.at(s.revision())
	s.with(func() { position = s.positionLocked(st.Rev) })
	data, _ := json.Marshal(st)
	time.Sleep(20*time.Millisecond + s.snapshotDelay)
	return position, os.WriteFile(path, data, 0o600)
}

func (s *fakeSource) PasswordVersion(context.Context) (version string, exact bool, err error) {
	s.with(func() { version = s.auth })
	return version, true, nil
}

func (s *fakeSource) AuthSnapshot(ctx context.Context, _ string) (file []byte, err error) {
	var delay time.Duration
	s.with(func() {
		file, err = json.Marshal(state{Auth: s.auth})
		if !s.exportsAuth {
			delay = s.snapshotDelay
		}
	})
	return file, errors.Join(err, clock.Sleep(ctx, delay))
}

func (s *fakeSource) HistoryID(context.Context) (id uint64) {
	s.with(func() {
		if !s.hidesHistory {
			id = 1 + uint64(s.history)
		}
	})
	return id
}

func (s *fakeSource) Revision(context.Context) (int64, error) { return s.revision(), nil }

func (s *fakeSource) Leases(context.Context, string) ([]int64, error) { return s.at(1).Leases(), nil }

func (s *fakeSource) Stream(ctx context.Context, from follow.Position, known []int64, handle func(follow.Batch) error) error {
	held := map[int64]bool{}
	for _, id := range known {
		held[id] = true
	}
	for {
		batch, err := s.next(from, held)
		if err == nil {
			from = batch.Position
			err = handle(batch)
		}
		if err != nil && !errors.Is(err, errDown) {
			return err
		}
		if err := clock.Sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

func (s *fakeSource) next(from follow.Position, held map[int64]bool) (follow.Batch, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	newest := int64(len(s.events) - 1)
	b := follow.Batch{SourceRevision: newest, SourceTime: time.Now()}
	switch {
	case s.down:
		return b, errDown
	case from.ClusterID != s.cluster:
		return b, follow.ErrOtherCluster
	case from.Revision < s.compacted: // a compaction also removes the witness
		return b, follow.ErrCompacted
	case from.Revision > newest || len(from.Witness) > 0 && from.Witness[0] != s.witnesses[from.Revision]:
		return b, follow.ErrOtherHistory
	}
	s.delivered = min(newest, from.Revision+1000)
	for r := from.Revision + 1; r <= s.delivered; r++ {
		b.Revisions = append(b.Revisions, follow.Revision{Number: r, Time: time.Now(), Events: s.events[r]})
	}
	for id, ttl := range s.ttls {
		if !held[id] {
			held[id], b.Granted = true, append(b.Granted, follow.Lease{ID: id, TTL: ttl})
		}
	}
	for id := range held {
		if s.ttls[id] == 0 {
			delete(held, id)
			b.Revoked = append(b.Revoked, id)
		}
	}
	b.Position = s.positionLocked(s.delivered)
	return b, nil
}
