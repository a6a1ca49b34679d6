package consensusd

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/bootstrap"
	"github.com/quartet-kv/quartet/consensusd/internal/deliver"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/consensus"
	"github.com/quartet-kv/quartet/services/durable"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/services/progress"
)

// Recovered is what ForceNewCluster has made.
type Recovered struct {
	Member, Cluster, Epoch uint64
	Last                   uint64   // index of the last entry that is kept
	Removed                []uint64 // all who were members once
}

// ErrIncomplete is wrapped by the error of a forced recovery on a member whose log and store do not hold the cluster's state.
var ErrIncomplete = errors.New("this member's data is incomplete, because it is still being copied, or because the store is lost or corrupt. " +
	"Force a new cluster on another member, restore a backup, or run quartet store salvage")

// ForceNewCluster turns the stopped member whose log is in dataDir into a single-member cluster, after a permanent
// loss of quorum.
//
// All entries in the log count as committed. Acknowledged entries that this member has not received are lost. A later
// epoch begins, and the other members are removed. ForceNewCluster refuses a member that has not finished joining.
func ForceNewCluster(dataDir string, log *slog.Logger) (r Recovered, err error) {
	return ForceNewClusterWithStore(dataDir, nil, log)
}

// ForceNewClusterWithStore is like ForceNewCluster, and also takes the position of the member's store, or nil if that
// is unknown. It refuses a log that has lost entries, a store of another history, and a store from which the log cannot
// continue. If the store is ahead of the log, the new cluster continues from the store.
func ForceNewClusterWithStore(dataDir string, store *consensuspb.DeliverStart, log *slog.Logger) (r Recovered, err error) {
	l, err := raftlog.Open(raftlog.Options{Dir: dataDir, Log: log})
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	id, _, err := node.DecodeMeta(l.Meta())
	if err != nil {
		return r, err
	}
	marker, err := bootstrap.DirAt(dataDir).ReadMarker()
	if err != nil {
		return r, err
	}
	if marker.CheckLog(true) != nil {
		return r, fmt.Errorf("%s: %w", dataDir, bootstrap.ErrForceLost)
	}
	d := &node.DiskStorage{Log: l, ID: id}
	alone, meta, err := node.Alone(d, id)
	if err == nil {
		err = checkComplete(d, store)
	}
	if at := logid.FromProto(store.GetAfter()); err == nil && uint64(at.Epoch) == id.Epoch && uint64(at.Index) > meta.Applied {
		meta.Applied, err = restart(l, at, false)
	} else if err == nil {
		err = l.SetMeta(node.EncodeMeta(alone, meta))
	}
	if err != nil {
		return r, fmt.Errorf("the log in %s: %w", dataDir, err)
	}
	return Recovered{Member: alone.Member, Cluster: alone.Cluster, Epoch: alone.Epoch, Last: meta.Applied, Removed: meta.State.Removed}, nil
}

// checkComplete returns an error unless the store belongs to the log, and the two hold the cluster's state.
func checkComplete(d *node.DiskStorage, store *consensuspb.DeliverStart) error {
	meta, err := d.Meta()
	if err != nil {
		return err
	}
	st, id, at := meta.State.Status(), d.ID, logid.FromProto(store.GetAfter())
	st.First, _ = d.FirstIndex() // neither call can fail
	st.Last, _ = d.LastIndex()
	sameEpoch := uint64(at.Epoch) == id.Epoch
	switch {
	case store.GetClusterId() != 0 && store.ClusterId != id.Cluster, uint64(at.Epoch) > id.Epoch, id.Rejects(store),
		sameEpoch && (logid.History{ID: store.GetHistory()}).Differs(logid.HistoryOf(st)):
		return errors.New("the member's store has a different history than its log; check the store's directory")
	case sameEpoch && uint64(at.Index) > st.Last:
		return nil
	}
	lacksOrigin := at.IsZero() && uint64(at.Epoch) < id.Origin && id.Origin > 1
	if st.StoreMissing = store != nil && (uint64(at.Index)+1 < st.First || lacksOrigin); !consensus.Complete(st) {
		return ErrIncomplete
	}
	return nil
}

// Repaired is what RepairLog has kept, and where the old log is.
type Repaired struct {
	Damage error  // nil: the log was whole, and is as it was
	Last   uint64 // index up to which everything is kept
	Aside  string
}

// RepairLog turns a member whose log is corrupt, rolled back or lost into a single-member cluster. store
// is the position of the member's store, or the zero ID if there is none.
//
// The intact part of a corrupt log is kept. If the store is further, or the log is not the one that the
// store has followed, the new log begins after the store's position. Acknowledged entries that are in
// neither are lost. As with ForceNewCluster, a later epoch begins and the other members are removed.
//
// If dataDir is a symbolic link, the link stays and the repaired log replaces its target.
func RepairLog(dataDir string, store logid.ID, log *slog.Logger, report progress.Func) (r Repaired, err error) {
	dataDir, err = filepath.EvalSymlinks(dataDir)
	if err != nil {
		return r, err
	}
	o, whole := raftlog.Options{Dir: dataDir, Log: log, FS: raftlog.ReportingFS(report)}, dataDir+".repaired"
	if err := os.RemoveAll(whole); err != nil { // of a repair that was ended
		return r, err
	}
	marker, err := bootstrap.DirAt(dataDir).ReadMarker()
	if err != nil {
		return r, err
	}
	lost := marker.CheckLog(true)
	if lost != nil && store.Index == 0 {
		return r, errors.Join(lost, errors.New("there is no store to recover from: specify the member's data directory, which holds both the log and the store"))
	}
	if r.Damage, err = raftlog.Salvage(o, whole); r.Damage == nil {
		r.Damage = lost
	}
	if err != nil {
		return r, errors.Join(err, os.RemoveAll(whole))
	}
	o.Dir = whole
	l, err := raftlog.Open(o)
	if err != nil {
		return r, err
	}
	if r.Damage == nil {
		lost = checkRollback(l, store)
		if r.Damage = lost; lost == nil {
			return r, errors.Join(l.Close(), os.RemoveAll(whole))
		}
	}
	r.Last, err = restart(l, store, lost != nil)
	if err = errors.Join(err, l.Close()); err != nil {
		return r, err
	}
	r.Aside = dataDir + time.Now().Format(".damaged-20060102-150405.000")
	return r, errors.Join(os.Rename(dataDir, r.Aside), durable.Rename(whole, dataDir))
}

// checkRollback returns an error if the position of the member's store proves that an intact log has
// lost entries. A store can be ahead of its log only if the cluster has other members.
func checkRollback(l *raftlog.Log, store logid.ID) error {
	id, meta, err := node.DecodeMeta(l.Meta())
	if err != nil || uint64(store.Epoch) != id.Epoch {
		return err
	}
	hs, _, err := l.InitialState()
	if err != nil {
		return err
	}
	index, alone := uint64(store.Index), len(meta.State.Members) == 1
	term, err := l.Term(index)
	if errors.Is(err, raft.ErrUnavailable) && alone || err == nil && term != uint64(store.Term) && (alone || index <= hs.GetCommit()) {
		return fmt.Errorf("the log was rolled back: it lacks the entry %s, which the store has applied", store)
	}
	return nil
}

// restart turns a truncated log into that of a single-member cluster. The log continues after its end or after the store's
// position, whichever is later. foreign is true if the store has followed another log. Only the membership is then kept, and
// the log's origin becomes unknown.
func restart(l *raftlog.Log, store logid.ID, foreign bool) (last uint64, err error) {
	id, meta, err := node.DecodeMeta(l.Meta())
	if err != nil {
		return 0, err
	}
	if last, err = l.LastIndex(); err != nil {
		return 0, err
	}
	// The metadata may know of changes that lay behind the damage; they were made.
	known := meta
	if meta.Applied > last {
		meta.Applied = last
	}
	if err := l.SetMeta(node.EncodeMeta(id, meta)); err != nil {
		return 0, err
	}
	alone, meta, err := node.Alone(&node.DiskStorage{Log: l, ID: id}, id)
	if err != nil {
		return 0, err
	}
	meta.State.Index = max(meta.State.Index, known.State.Index)
	alone.Epoch, alone.Log = max(alone.Epoch, uint64(store.Epoch)+1), rand.Uint64()
	meta.State.Members[0].Log = alone.Log
	if foreign {
		alone.Origin = 0
		alone.Seed = 0
	}
	if uint64(store.Index) > last || foreign {
		last = uint64(store.Index)
		meta.State.Index = min(meta.State.Index, last)
		hs, _, err := l.InitialState()
		if err != nil {
			return 0, err
		}
		data, err := proto.Marshal(meta.State.Status())
		if err != nil {
			return 0, err
		}
		err = l.Append(&raftpb.HardState{Term: new(max(hs.GetTerm(), uint64(store.Term))), Commit: &last}, nil, &raftpb.Snapshot{
			Data: data, Metadata: &raftpb.SnapshotMetadata{Index: &last, Term: new(uint64(store.Term)), ConfState: meta.Conf},
		})
		if err != nil {
			return 0, err
		}
	}
	alone.Fork, meta.Applied = last, last
	return last, l.SetMeta(node.EncodeMeta(alone, meta))
}

// LogInfo is what a log says of itself.
type LogInfo struct {
	Status     *consensuspb.Status // identity, membership, first, last, commit, applied
	Vote       uint64
	Bytes      int64
	Payloads   uint64 // entries that clients proposed
	LastTerm   uint64
	DataLength uint64 // of all payloads
	// Lost is true if a start has found that the log lacks entries which the member had acknowledged.
	Lost bool
}

// InspectLog verifies every entry of the log in dataDir, and describes the log. The member must be stopped.
// For a corrupt log, the error names the file and the offset.
func InspectLog(dataDir string, log *slog.Logger, report progress.Func) (info LogInfo, err error) {
	l, err := raftlog.Open(raftlog.Options{Dir: dataDir, Log: log, FS: raftlog.ReportingFS(report)})
	if err != nil {
		return info, err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	id, _, err := node.DecodeMeta(l.Meta())
	if err != nil {
		return info, err
	}
	d := &node.DiskStorage{Log: l, ID: id}
	meta, err := d.Meta()
	if err != nil {
		return info, err
	}
	hs, _, err := d.InitialState()
	if err != nil {
		return info, err
	}
	first, err := l.FirstIndex()
	if err != nil {
		return info, err
	}
	last, err := l.LastIndex()
	if err != nil {
		return info, err
	}
	marker, err := bootstrap.DirAt(dataDir).ReadMarker()
	if err != nil {
		return info, err
	}
	info.Lost = marker.CheckLog(true) != nil
	info.Status = meta.State.Status()
	st := info.Status
	id.Describe(st)
	st.Term, st.Commit, st.First, st.Last, st.Applied = hs.GetTerm(), hs.GetCommit(), first, last, meta.Applied
	info.Vote, info.Bytes = hs.GetVote(), l.Bytes()
	if info.LastTerm, err = l.Term(last); err != nil {
		return info, err
	}
	err = eachPayload(l, 0, func(payload []byte) error {
		info.Payloads++
		info.DataLength += uint64(len(payload))
		return nil
	})
	return info, err
}

// ReadLog calls each with the payload of every retained entry after an index. The member must be stopped.
func ReadLog(dataDir string, after uint64, log *slog.Logger, each func(payload []byte) error) (err error) {
	l, err := raftlog.Open(raftlog.Options{Dir: dataDir, Log: log})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	return eachPayload(l, after, each)
}

func eachPayload(l *raftlog.Log, after uint64, each func(payload []byte) error) error {
	first, _ := l.FirstIndex() // neither call can fail
	last, _ := l.LastIndex()
	for next := max(first, after+1); next <= last; {
		entries, err := l.Entries(next, last+1, appendBytesMax)
		if err != nil {
			return err
		}
		for _, e := range entries {
			next = e.GetIndex() + 1
			if e.GetType() == raftpb.EntryNormal && len(e.Data) > 0 && deliver.LeadershipIn(e) == 0 {
				if err := each(e.Data); err != nil {
					return err
				}
			}
		}
	}
	return nil
}
