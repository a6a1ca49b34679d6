package consensusd

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/bootstrap"
	"github.com/quartet-kv/quartet/consensusd/internal/deliver"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/consensus"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/lib/progress"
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
// epoch begins, and the other members are removed.
//
// store is the position of the member's store, or nil if that is unknown. If the store is ahead of the log, the new
// cluster continues from the store. ForceNewCluster refuses a member that has not finished joining, a log that has lost
// entries, a store of another history or with other committed entries, and a store from which the log cannot continue.
func ForceNewCluster(dataDir string, store *consensuspb.DeliverStart, log *slog.Logger) (r Recovered, err error) {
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
	var f deliver.Fit
	if err == nil {
		f, err = checkComplete(d, store)
	}
	if err == nil && f == deliver.StoreAhead {
		meta.Applied, err = restart(l, store, true, false)
	} else if err == nil {
		err = l.SetMeta(node.EncodeMeta(alone, meta))
	}
	if err != nil {
		return r, fmt.Errorf("the log in %s: %w", dataDir, err)
	}
	return Recovered{Member: alone.Member, Cluster: alone.Cluster, Epoch: alone.Epoch, Last: meta.Applied, Removed: meta.State.Removed}, nil
}

// checkComplete returns an error unless the store belongs to the log, and the two hold the cluster's state.
// A nil store counts as one that the log continues.
func checkComplete(d *node.DiskStorage, store *consensuspb.DeliverStart) (f deliver.Fit, err error) {
	meta, err := d.Meta()
	if err == nil && store != nil {
		f, err = compareStore(d, store)
	}
	if err != nil {
		return f, err
	}
	st := meta.State.Status()
	st.First, _ = d.FirstIndex() // neither call can fail
	st.Last, _ = d.LastIndex()
	switch {
	case f == deliver.OtherHistory:
		return f, errOtherHistory
	case f == deliver.Conflict:
		return f, bootstrap.ErrForceLost
	case f == deliver.Gap, f == deliver.Continues && !consensus.Complete(st):
		return f, ErrIncomplete
	}
	return f, nil
}

// Repaired describes the result of RepairLog.
type Repaired struct {
	// Damage is the reason for the repair. If it is nil, the log is intact and nothing was changed.
	Damage error
	// Last is the index of the last entry that is kept.
	Last uint64
	// Aside is the directory that holds the old log.
	Aside string
	// StoreOnly is true if the log did not continue the store, so that none of the log's entries are kept.
	StoreOnly bool
}

// RepairLog turns a member whose log is corrupt, rolled back or lost into a single-member cluster. store
// is the position of the member's store, or nil if there is none.
//
// If the intact part of the log continues the store, that part is kept. Otherwise the new log begins after the
// store's position. As with ForceNewCluster, a later epoch begins and the other members are removed. The old log is
// kept in a subdirectory of dataDir. An interrupted call can be repeated.
func RepairLog(dataDir string, store *consensuspb.DeliverStart, log *slog.Logger, report progress.Func) (r Repaired, err error) {
	o := raftlog.Options{Dir: dataDir, Log: log, FS: raftlog.ReportingFS(report)}
	repaired := o
	repaired.Dir = filepath.Join(dataDir, bootstrap.RepairDir)
	_, err = bootstrap.FinishRepair(o)
	if err = errors.Join(err, os.RemoveAll(repaired.Dir)); err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(repaired.Dir)) }()
	marker, err := bootstrap.DirAt(dataDir).ReadMarker()
	if err != nil {
		return r, err
	}
	damage, err := raftlog.Salvage(o, repaired.Dir)
	if errors.Is(err, raftlog.ErrNotExist) {
		return r, fmt.Errorf("%w; check --data-dir. If the log is lost, first start the member with its usual flags, and follow its error", err)
	}
	if err != nil {
		return r, err
	}
	l, err := raftlog.Open(repaired)
	if err != nil {
		return r, err
	}
	r, err = repair(l, marker, damage, store)
	if err = errors.Join(err, l.Close()); err != nil || r.Damage == nil {
		return r, err
	}
	r.Aside, err = bootstrap.InstallRepaired(o)
	return r, err
}

// repair turns l into the log of a single-member cluster, unless the old log is intact. l is a copy of the old log up to
// damage, which is nil if that log is not corrupt.
func repair(l *raftlog.Log, marker *bootstrap.Marker, damage error, store *consensuspb.DeliverStart) (r Repaired, err error) {
	id, meta, err := node.DecodeMeta(l.Meta())
	if err != nil {
		return r, err
	}
	f := deliver.Continues
	if store != nil {
		f, err = compareStore(&node.DiskStorage{Log: l, ID: id}, store)
	}
	lost, at := marker.CheckLog(true) != nil, logid.FromProto(store.GetAfter())
	// A log that was created after a loss has another history than the store.
	replaced := lost && !at.IsZero() && !id.Foreign(store)
	// Damage can hide a forced recovery, which has taken the store to a later epoch.
	recovered := damage != nil && uint64(at.Epoch) > id.Epoch && !id.Foreign(store) && !id.Rejects(store)
	switch {
	case err != nil:
		return r, err
	case lost && store == nil:
		return r, errors.New("the log has lost entries, and there is no store to recover from; check the store's directory")
	case f == deliver.OtherHistory && !replaced && !recovered:
		return r, errOtherHistory
	case f == deliver.Gap && (lost || damage != nil):
		return r, errors.New("nothing was changed, because the store lacks entries that the log no longer has. Check the store's directory, " +
			"repair another member, or restore a backup. quartet store snapshot --accept-loss saves the store without the log's writes")
	case damage != nil:
		r.Damage = damage
	case lost:
		r.Damage = errors.New("an earlier start found that the log had lost entries")
	case f == deliver.Conflict, f == deliver.StoreAhead && len(meta.State.Members) == 1: // only a peer can take a store ahead
		r.Damage = fmt.Errorf("the log was rolled back: it lacks the entry %s, which the store has applied", at)
	default:
		return r, nil
	}
	r.StoreOnly = f != deliver.Continues
	r.Last, err = restart(l, store, r.StoreOnly, r.StoreOnly && (lost || damage == nil))
	return r, err
}

// restart turns a log into that of a single-member cluster, and returns its last index. With fromStore, only the
// membership is kept, and the log continues after the store's position. foreign is true if the store may have followed
// another log. The log's origin then becomes unknown.
func restart(l *raftlog.Log, position *consensuspb.DeliverStart, fromStore, foreign bool) (last uint64, err error) {
	store := logid.FromProto(position.GetAfter())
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
	if fromStore {
		last = uint64(store.Index)
		meta.Lineage = logid.LineageFromProto(position.Lineage)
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
	err = eachEntry(l, 0, func(e *consensuspb.Entry) error {
		if len(e.Payload) > 0 {
			info.Payloads++
		}
		info.DataLength += uint64(len(e.Payload))
		return nil
	})
	return info, err
}

// ReadLogAfterStore calls each with every entry after the position of the member's store, committed or not. The member
// must be stopped. If the log no longer has all these entries, each gets the others, and the error wraps ErrIncomplete.
func ReadLogAfterStore(dataDir string, store *consensuspb.DeliverStart, log *slog.Logger, each func(*consensuspb.Entry) error) (err error) {
	l, err := raftlog.Open(raftlog.Options{Dir: dataDir, Log: log})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	id, _, err := node.DecodeMeta(l.Meta())
	if err != nil {
		return err
	}
	summary, err := summarize(&node.DiskStorage{Log: l, ID: id})
	if err != nil {
		return err
	}
	switch summary.Compare(store) {
	case deliver.Continues:
		return eachEntry(l, store.GetAfter().GetIndex(), each)
	case deliver.StoreAhead: // a store follows other members once its consensusd has stopped
		return nil
	case deliver.Gap, deliver.TooOld:
		return errors.Join(eachEntry(l, store.GetAfter().GetIndex(), each), ErrIncomplete)
	}
	return errors.New("the log does not continue the store")
}

// eachEntry calls each with every entry after an index, in the form in which a store receives it.
func eachEntry(l *raftlog.Log, after uint64, each func(*consensuspb.Entry) error) error {
	first, _ := l.FirstIndex() // neither call can fail
	last, _ := l.LastIndex()
	for next := max(first, after+1); next <= last; {
		entries, err := l.Entries(next, last+1, appendBytesMax)
		if err != nil {
			return err
		}
		for _, e := range entries {
			next = e.GetIndex() + 1
			entry := &consensuspb.Entry{Index: e.GetIndex(), Term: e.GetTerm()}
			if e.GetType() == raftpb.EntryNormal && deliver.LeadershipIn(e) == 0 {
				entry.Payload = e.Data
			}
			if err := each(entry); err != nil {
				return err
			}
		}
	}
	return nil
}
