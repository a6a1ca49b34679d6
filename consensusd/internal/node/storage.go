package node

import (
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// Meta is the log's metadata: a committed index, and the membership and the lineage as of that index.
type Meta struct {
	Applied uint64
	Conf    *raftpb.ConfState
	State   membership.State
	Lineage logid.Lineage
}

// After is the metadata of a log that begins with a snapshot from another member,
// which the log has before its metadata can follow.
func (m Meta) After(s *raftpb.Snapshot) (Meta, error) {
	index := s.GetMetadata().GetIndex()
	if index <= m.Applied {
		return m, nil
	}
	st := &consensuspb.Status{}
	if err := proto.Unmarshal(s.Data, st); err != nil {
		return m, fmt.Errorf("decode the membership of the snapshot at %d: %w", index, err)
	}
	return Meta{Applied: index, Conf: s.GetMetadata().GetConfState(), State: membership.StateOf(st), Lineage: lineageOf(s)}, nil
}

// lineageOf returns the lineage of a snapshot. Only the position is known if release 0.4.0 or older has made the snapshot.
func lineageOf(s *raftpb.Snapshot) logid.Lineage {
	st := &consensuspb.Status{}
	_ = proto.Unmarshal(s.Data, st) // the readers of the membership report this error
	if st.Lineage == nil {
		return logid.LineageAt(logid.ID{Index: logid.Index(s.GetMetadata().GetIndex()), Term: logid.Term(s.GetMetadata().GetTerm())})
	}
	return logid.LineageFromProto(st.Lineage)
}

// InitialState is what raft starts from, given the hard state of the log: a
// commit index travels with the appends and may be older than the metadata,
// and the conf state of the log's snapshot is.
func (m Meta) InitialState(hs *raftpb.HardState) (*raftpb.HardState, *raftpb.ConfState) {
	if m.Applied > hs.GetCommit() {
		hs = &raftpb.HardState{Term: new(hs.GetTerm()), Vote: new(hs.GetVote()), Commit: new(m.Applied)}
	}
	return hs, raftpb.EnsureConfState(m.Conf)
}

// Storage is the durable log, whose InitialState has gone through
// Meta.InitialState. Reads may run beside one writer.
type Storage interface {
	raft.Storage
	// Append makes durable: the hard state (nil: unchanged); a snapshot that takes
	// the place of the whole log (nil: none); and the entries, which may replace
	// entries of the same indexes and whatever followed them. After an error the
	// Storage is unusable.
	Append(hs *raftpb.HardState, entries []*raftpb.Entry, snap *raftpb.Snapshot) error
	// Truncate lets go of entries below an index; it may keep some. The entry
	// below the first that is kept must be applied according to the metadata. Its
	// Snapshot is not what others are sent; see snapshot.go.
	Truncate(below uint64) error
	// SaveMeta makes the metadata durable.
	SaveMeta(Meta) error
	// Meta is what was last saved; the zero Meta in a new log.
	Meta() (Meta, error)
	// Size is the bytes that the log takes.
	Size() uint64
	// Room is the size that the log could reach on its disk. A fully truncated log takes less than half of it.
	Room() uint64
	// TailStart is the lowest index from which on the entries' data take at most
	// bytes.
	TailStart(bytes uint64) uint64
}

// Start is where a log stands when it is opened.
type Start struct {
	// Empty: the log is to begin with the first members. One of a member that
	// joins is not: it knows whom it joins, and has the rest from them.
	Empty       bool
	Applied     uint64
	AppliedTerm uint64
	Conf        *raftpb.ConfState
	State       membership.State
	Lineage     logid.Lineage
}

// ReadStart finds where a log stands.
func ReadStart(s Storage) (Start, error) {
	meta, err := s.Meta()
	if err != nil {
		return Start{}, fmt.Errorf("read the log's metadata: %w", err)
	}
	hs, _, err := s.InitialState()
	if err != nil {
		return Start{}, fmt.Errorf("read the log's hard state: %w", err)
	}
	last, err := s.LastIndex()
	if err != nil {
		return Start{}, fmt.Errorf("read the log's last index: %w", err)
	}
	out := Start{Applied: meta.Applied, Conf: meta.Conf, State: meta.State, Lineage: meta.Lineage}
	// A log that begins with a snapshot and has nothing else is not empty.
	if last == 0 && raft.IsEmptyHardState(hs) {
		out.Empty = len(out.State.Members) == 0
		return out, nil
	}
	if out.Applied > 0 {
		if out.AppliedTerm, err = s.Term(out.Applied); err != nil {
			return Start{}, fmt.Errorf("read the term of the applied index %d: %w", out.Applied, err)
		}
	}
	return out, nil
}
