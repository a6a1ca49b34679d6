package consensusd

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/bootstrap"
	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// Seed describes the first log of a member whose cluster continues from restored data. All members
// of the cluster must use the same Seed, except for the field Member.
type Seed struct {
	Cluster, Member uint64
	// Epoch is the epoch of the restored stores; see SetEpoch.
	Epoch uint64
	// ID identifies the restored data, and must follow from that data alone. Members with different IDs
	// refuse each other. 0 matches any ID.
	ID uint64
	// Term is the Raft term to continue from; 0 selects the first.
	Term    uint64
	Members []SeedMember
	// AutoRestored is true if no operator has asked for the restore. The cluster then stops if it meets a member that
	// still has the data of the cluster which it was meant to replace.
	AutoRestored bool
}

// SeedMember is one member of a Seed. All its daemons are reached at its peer URLs.
type SeedMember struct {
	ID       uint64
	Name     string
	PeerURLs []string
	Learner  bool
	// ClientURLs are listed until the member has started. They are optional.
	ClientURLs []string
}

// seedSegmentBytes is small because the first start may copy the log to another disk. That start enlarges the segment.
const seedSegmentBytes = 1 << 20

// CreateLog creates a log with the seed's identity and membership in dataDir, which must hold no log.
// The log is complete once Begun reports true.
func CreateLog(dataDir string, seed Seed, log *slog.Logger) (err error) {
	entries, meta, err := seed.entries()
	if err != nil {
		return err
	}
	if err := SetSeedID(dataDir, seed.ID); err != nil {
		return err
	}
	if err := SetEpoch(dataDir, seed.Epoch); err != nil {
		return err
	}
	id := membership.Identity{Cluster: seed.Cluster, Member: seed.Member, Epoch: seed.Epoch, Origin: seed.Epoch, Seed: seed.ID, Log: rand.Uint64() | 1}
	id.AutoRestored = seed.AutoRestored
	l, err := raftlog.Create(raftlog.Options{Dir: dataDir, SegmentBytes: seedSegmentBytes, Log: log}, node.EncodeMeta(id, node.Meta{}))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	if err := l.Append(&raftpb.HardState{Term: new(max(seed.Term, 1)), Commit: &meta.Applied}, entries, nil); err != nil {
		return err
	}
	if err := l.SetMeta(node.EncodeMeta(id, meta)); err != nil {
		return err
	}
	return bootstrap.DirAt(dataDir).MarkNew()
}

// entries returns one entry for each member, and the metadata after them.
func (s Seed) entries() (entries []*raftpb.Entry, meta node.Meta, err error) {
	// Raft refuses a configuration without voters, so the learners come last.
	var voters, learners []SeedMember
	for _, m := range slices.SortedFunc(slices.Values(s.Members), func(a, b SeedMember) int { return cmp.Compare(a.ID, b.ID) }) {
		if m.Learner {
			learners = append(learners, m)
		} else {
			voters = append(voters, m)
		}
	}
	meta.Conf = &raftpb.ConfState{}
	for _, m := range slices.Concat(voters, learners) {
		change, err := m.change()
		if err != nil {
			return nil, meta, err
		}
		data, err := proto.MarshalOptions{Deterministic: true}.Marshal(change)
		if err != nil {
			return nil, meta, err
		}
		meta.Applied++
		entries = append(entries, &raftpb.Entry{Type: raftpb.EntryConfChange.Enum(), Term: new(uint64(1)), Index: new(meta.Applied), Data: data})
		if meta.State, err = meta.State.Apply(meta.Applied, change); err != nil {
			return nil, meta, err
		}
		if m.Learner {
			meta.Conf.Learners = append(meta.Conf.Learners, m.ID)
		} else {
			meta.Conf.Voters = append(meta.Conf.Voters, m.ID)
		}
	}
	if len(voters) == 0 || meta.State.Members.Find(s.Member) == nil {
		return nil, meta, fmt.Errorf("the membership of cluster %x must have a voter and the member %x", s.Cluster, s.Member)
	}
	return entries, meta, nil
}

// change returns the configuration change that adds the member.
func (m SeedMember) change() (*raftpb.ConfChange, error) {
	row := &consensuspb.Member{Id: m.ID, Name: m.Name, PeerUrls: m.PeerURLs, ClientUrls: m.ClientURLs}
	address, err := membership.PeerAddress(row)
	if err != nil {
		return nil, err
	}
	row.ConsensusAddress, row.StoreAddress, row.LeaseAddress = address, address, address
	context, err := proto.MarshalOptions{Deterministic: true}.Marshal(row)
	if err != nil {
		return nil, fmt.Errorf("encode member %x: %w", m.ID, err)
	}
	kind := raftpb.ConfChangeAddNode
	if m.Learner {
		kind = raftpb.ConfChangeAddLearnerNode
	}
	return &raftpb.ConfChange{Type: &kind, NodeId: &m.ID, Context: context}, nil
}
