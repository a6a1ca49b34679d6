package consensusd

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// diskLog is a raftlog whose metadata is the identity and a node.Meta.
type diskLog struct {
	*raftlog.Log
	id    membership.Identity
	begun *beginning // nil while the member is stopped
}

// openLog opens the member's log; first makes it when there is none. Who the
// member is stands in the log from then on, as with etcd: how the configuration
// describes the first membership is not looked at again.
func openLog(cfg Config, log *slog.Logger, first func() (membership.Identity, node.Meta, error)) (*diskLog, error) {
	o := raftlog.Options{Dir: cfg.DataDir, SegmentBytes: cfg.SegmentBytes, CacheBytes: cfg.EntryCacheBytes, Log: log}
	exists, err := raftlog.Exists(o)
	if err != nil {
		return nil, err
	}
	begun, err := readBeginning(cfg.DataDir)
	if err == nil {
		err = begun.refusal(exists)
	}
	if err != nil {
		return nil, err
	}
	if !exists {
		id, meta, err := first()
		if err != nil {
			return nil, err
		}
		for id.Log == 0 {
			id.Log = rand.Uint64()
		}
		l, err := raftlog.Create(o, encodeMeta(id, meta))
		if err != nil {
			return nil, err
		}
		return &diskLog{l, id, begun}, nil
	}
	l, err := raftlog.Open(o)
	if err != nil {
		return nil, err
	}
	id, meta, err := decodeMeta(l.Meta())
	if err == nil {
		err = checkName(cfg, id, meta.State.Members)
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return &diskLog{l, id, begun}, nil
}

// checkName refuses to start a standalone consensusd under the name of another member. The data
// directories were probably mixed up, and the member would be listed with the other member's store
// and lessor. Any other new name is a rename. Colocated daemons take no addresses from the flags.
func checkName(cfg Config, id membership.Identity, members membership.List) error {
	name := members.Find(id.Member).GetName()
	taken := slices.ContainsFunc(members, func(m *consensuspb.Member) bool { return m.Name == cfg.Name })
	if name == "" || name == cfg.Name || !taken || membership.Colocated(cfg.self()) {
		return nil
	}
	return fmt.Errorf("the log in %s is that of member %s (%x of cluster %x), not of %s, which is another member: check --name and --data-dir",
		cfg.DataDir, name, id.Member, id.Cluster, cfg.Name)
}

// InitialState implements raft.Storage with what the metadata knows better.
func (l *diskLog) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	hs, _, err := l.Log.InitialState()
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
func (l *diskLog) Append(hs *raftpb.HardState, entries []*raftpb.Entry, snap *raftpb.Snapshot) error {
	return l.Log.Append(hs, entries, snap)
}

// Truncate implements node.Storage.
func (l *diskLog) Truncate(below uint64) error {
	meta, err := l.Meta()
	if err != nil || below <= 1 {
		return err
	}
	state, err := proto.Marshal(meta.State.Status())
	if err != nil {
		return err
	}
	return l.Log.Truncate(below-1, meta.Conf, state)
}

// SaveMeta implements node.Storage.
func (l *diskLog) SaveMeta(m node.Meta) error { return l.SetMeta(encodeMeta(l.id, m)) }

// Meta implements node.Storage.
func (l *diskLog) Meta() (node.Meta, error) {
	_, m, err := decodeMeta(l.Log.Meta())
	if err != nil {
		return m, err
	}
	snap, err := l.Snapshot()
	if err != nil {
		return m, err
	}
	return m.After(snap)
}

// Size implements node.Storage.
func (l *diskLog) Size() uint64 { return uint64(l.Bytes()) }

// TailStart implements node.Storage.
func (l *diskLog) TailStart(bytes uint64) uint64 { return l.Log.TailStart(int64(bytes)) }

// The metadata is a version, the length of a consensuspb.Status with identity,
// applied index and membership in it, that Status, and a raftpb.ConfState.
const metaVersion = 2

func encodeMeta(id membership.Identity, m node.Meta) []byte {
	opts := proto.MarshalOptions{Deterministic: true}
	st := m.State.Status()
	st.ClusterId, st.MemberId, st.Epoch, st.Log, st.Fork, st.Origin = id.Cluster, id.Member, id.Epoch, id.Log, id.Fork, id.Origin
	st.Applied = m.Applied
	// Neither can fail: they hold no required fields and only valid UTF-8, or the
	// configuration would have been refused.
	row, err := opts.Marshal(st)
	conf, err2 := opts.Marshal(raftpb.EnsureConfState(m.Conf))
	if err := errors.Join(err, err2); err != nil {
		panic(fmt.Sprintf("encode the log's metadata: %v", err))
	}
	b := binary.AppendUvarint([]byte{metaVersion}, uint64(len(row)))
	return append(append(b, row...), conf...)
}

func decodeMeta(b []byte) (membership.Identity, node.Meta, error) {
	if len(b) == 0 || b[0] != metaVersion {
		return membership.Identity{}, node.Meta{}, errors.New("the log's metadata is of a version that is not known")
	}
	n, k := binary.Uvarint(b[1:])
	if k <= 0 || n > uint64(len(b)-1-k) {
		return membership.Identity{}, node.Meta{}, errors.New("the log's metadata is cut short")
	}
	st, conf := &consensuspb.Status{}, &raftpb.ConfState{}
	rest := b[1+k:]
	if err := errors.Join(proto.Unmarshal(rest[:n], st), proto.Unmarshal(rest[n:], conf)); err != nil {
		return membership.Identity{}, node.Meta{}, fmt.Errorf("decode the log's metadata: %w", err)
	}
	id := membership.Identity{Cluster: st.ClusterId, Member: st.MemberId, Epoch: st.Epoch, Log: st.Log, Fork: st.Fork, Origin: st.Origin}
	return id, node.Meta{Applied: st.Applied, Conf: conf, State: membership.StateOf(st)}, nil
}
