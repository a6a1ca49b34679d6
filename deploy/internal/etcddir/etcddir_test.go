package etcddir

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/datadir"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
)

// fixture writes the data directory of member 1 with etcd's packages.
type fixture struct {
	Config
	t    *testing.T
	wal  *wal.WAL
	last uint64
}

func newFixture(t *testing.T) *fixture {
	wal.SegmentSizeBytes = 8 << 10
	dir := t.TempDir()
	f := &fixture{t: t, Config: Config{DataDir: dir, WALDir: datadir.ToWALDir(dir), LearnersMax: 1}}
	f.must(os.MkdirAll(datadir.ToSnapDir(dir), 0o700))
	metadata, err := proto.Marshal(&pb.Metadata{NodeID: new(uint64(1)), ClusterID: new(uint64(7))})
	f.must(err)
	f.wal, err = wal.Create(logger, f.WALDir, metadata)
	f.must(err)
	f.wal.SetUnsafeNoFsync()
	f.writeDatabase("db", 0, func(backend.Backend) {})
	f.change(raftpb.ConfChangeAddNode, member(1, "a"), 1)
	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) writeDatabase(name string, applied uint64, fill func(backend.Backend)) {
	be := backend.NewDefaultBackend(logger, filepath.Join(datadir.ToSnapDir(f.DataDir), name))
	schema.NewMembershipBackend(logger, be).MustCreateBackendBuckets()
	tx := be.BatchTx()
	tx.LockOutsideApply()
	schema.UnsafeCreateMetaBucket(tx)
	schema.UnsafeUpdateConsistentIndexForce(tx, applied, 1)
	tx.Unlock()
	fill(be)
	f.must(be.Close())
}

func (f *fixture) append(kind raftpb.EntryType, data []byte, commit uint64) {
	f.last++
	entry := &raftpb.Entry{Type: &kind, Term: new(uint64(2)), Index: new(f.last), Data: data}
	f.must(f.wal.Save(&raftpb.HardState{Term: new(uint64(2)), Commit: &commit}, []*raftpb.Entry{entry}))
}

func member(id types.ID, host string) membership.ConfigChangeContext {
	return membership.ConfigChangeContext{Member: membership.Member{ID: id, RaftAttributes: membership.RaftAttributes{PeerURLs: []string{host}}}}
}

func learner(id types.ID, host string) membership.ConfigChangeContext {
	c := member(id, host)
	c.IsLearner = true
	return c
}

func (f *fixture) change(kind raftpb.ConfChangeType, c membership.ConfigChangeContext, commit uint64) {
	context, err := json.Marshal(c)
	f.must(err)
	data, err := proto.Marshal(&raftpb.ConfChange{Type: &kind, NodeId: new(uint64(c.ID)), Context: context})
	f.must(err)
	f.append(raftpb.EntryConfChange, data, commit)
}

func (f *fixture) read() (*Dir, error) {
	f.must(f.wal.Close())
	return Read(f.Config)
}

func show(members Members) (text string) {
	for _, id := range slices.Sorted(maps.Keys(members)) {
		text += fmt.Sprintf("%s=%s,%t ", id, members[id].PeerURLs[0], members[id].IsLearner)
	}
	return text
}

func TestMembershipSkipsTheChangesThatEtcdRefused(t *testing.T) {
	f := newFixture(t)
	f.change(raftpb.ConfChangeAddNode, member(2, "b"), 1)
	f.change(raftpb.ConfChangeAddNode, member(3, "b"), 1)         // the URL exists
	f.change(raftpb.ConfChangeUpdateNode, member(2, "a"), 1)      // the URL exists
	f.change(raftpb.ConfChangeUpdateNode, member(9, "z"), 1)      // no such member
	f.change(raftpb.ConfChangeAddLearnerNode, learner(4, "d"), 1) // accepted
	f.change(raftpb.ConfChangeAddLearnerNode, learner(5, "e"), 1) // too many learners
	f.change(raftpb.ConfChangeUpdateNode, member(4, "dd"), 1)
	committed := f.last
	f.change(raftpb.ConfChangeAddNode, membership.ConfigChangeContext{Member: membership.Member{ID: 4}, IsPromote: true}, committed)
	f.change(raftpb.ConfChangeRemoveNode, member(2, ""), committed)
	d, err := f.read()
	f.must(err)
	if got, want := show(d.Committed), "1=a,false 2=b,false 4=dd,true "; got != want {
		t.Errorf("committed %q, want %q", got, want)
	}
	if got, want := show(d.Latest), "1=a,false 4=dd,false "; got != want {
		t.Errorf("latest %q, want %q", got, want)
	}
}

func TestTruncatedWAL(t *testing.T) {
	for name, fromEnd := range map[string]int{"the last file is torn": 1, "an earlier file is corrupt": 2} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			for range 20 {
				f.append(raftpb.EntryNormal, []byte(strings.Repeat("x", 1000)), 1)
			}
			f.must(f.wal.Close())
			files, err := filepath.Glob(filepath.Join(f.WALDir, "*.wal"))
			f.must(err)
			f.must(os.Truncate(files[len(files)-fromEnd], 1500))
			d, err := Read(f.Config)
			if fromEnd == 1 && (err != nil || d.Last.Index < 10 || d.Last.Index >= f.last) {
				t.Errorf("got %+v, %v; want the entries before the torn one", d, err)
			}
			if fromEnd == 2 && (err == nil || !strings.Contains(err.Error(), "is corrupt")) {
				t.Errorf("got %v, want a refusal", err)
			}
		})
	}
}

func TestSnapshotThatWasReceivedButNotInstalled(t *testing.T) {
	f := newFixture(t)
	f.must(f.wal.SaveSnapshot(&walpb.Snapshot{Index: new(uint64(0x50)), Term: new(uint64(2)), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2}}}))
	f.must(f.wal.Save(&raftpb.HardState{Term: new(uint64(2)), Commit: new(uint64(0x50))}, nil))
	if _, err := f.read(); err == nil || !strings.Contains(err.Error(), "do not belong together") {
		t.Fatalf("without the received file: %v", err)
	}
	const name = "0000000000000050.snap.db"
	f.writeDatabase(name, 0x50, func(be backend.Backend) {
		for _, c := range []membership.ConfigChangeContext{member(1, "a"), member(2, "b")} {
			schema.NewMembershipBackend(logger, be).MustSaveMemberToBackend(&c.Member)
		}
	})
	d, err := Read(f.Config)
	f.must(err)
	if path, err := d.Database(t.TempDir(), nil); err != nil || filepath.Base(path) != name || len(d.Latest) != 2 {
		t.Errorf("database %s, members %s, %v", path, show(d.Latest), err)
	}
}

func TestCorruptAlarmRefusesTheMemberThatItNames(t *testing.T) {
	for id, refused := range map[uint64]bool{0: true, 1: true, 2: false} {
		f := newFixture(t)
		f.writeDatabase("db", 0, func(be backend.Backend) {
			alarms := schema.NewAlarmBackend(logger, be)
			alarms.CreateAlarmBucket()
			alarms.MustPutAlarm(&pb.AlarmMember{MemberID: id, Alarm: pb.AlarmType_CORRUPT})
		})
		if _, err := f.read(); (err != nil) != refused {
			t.Errorf("an alarm for member %d: %v", id, err)
		}
	}
}
