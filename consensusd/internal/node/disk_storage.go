package node

import (
	"encoding/binary"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// DiskStorage is the Storage of a real member: a raftlog.Log whose metadata record holds the member's
// identity and a Meta.
type DiskStorage struct {
	*raftlog.Log
	ID membership.Identity
}

// InitialState implements raft.Storage. The metadata overrides older values in the log.
func (l *DiskStorage) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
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

// Append implements Storage.
func (l *DiskStorage) Append(hs *raftpb.HardState, entries []*raftpb.Entry, snap *raftpb.Snapshot) error {
	return l.Log.Append(hs, entries, snap)
}

// Truncate implements Storage.
func (l *DiskStorage) Truncate(below uint64) error {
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

// SaveMeta implements Storage.
func (l *DiskStorage) SaveMeta(m Meta) error { return l.SetMeta(EncodeMeta(l.ID, m)) }

// Meta implements Storage.
func (l *DiskStorage) Meta() (Meta, error) {
	_, m, err := DecodeMeta(l.Log.Meta())
	if err != nil {
		return m, err
	}
	snap, err := l.Snapshot()
	if err != nil {
		return m, err
	}
	return m.After(snap)
}

// Size implements Storage.
func (l *DiskStorage) Size() uint64 { return uint64(l.Bytes()) }

// Room implements Storage.
func (l *DiskStorage) Room() uint64 { return uint64(l.Log.Room()) }

// TailStart implements Storage.
func (l *DiskStorage) TailStart(bytes uint64) uint64 { return l.Log.TailStart(int64(bytes)) }

const metaVersion = 2

// EncodeMeta returns the metadata record of a log. It consists of metaVersion, the length of a
// consensuspb.Status, that Status (identity, applied index, membership and lineage), and a raftpb.ConfState.
func EncodeMeta(id membership.Identity, m Meta) []byte {
	opts := proto.MarshalOptions{Deterministic: true}
	st := m.State.Status()
	id.Describe(st)
	st.Applied, st.Lineage = m.Applied, m.Lineage.Proto()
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

// DecodeMeta parses a record that EncodeMeta returned.
func DecodeMeta(b []byte) (membership.Identity, Meta, error) {
	if len(b) == 0 || b[0] != metaVersion {
		return membership.Identity{}, Meta{}, errors.New("the log's metadata has an unknown format version")
	}
	n, k := binary.Uvarint(b[1:])
	if k <= 0 || n > uint64(len(b)-1-k) {
		return membership.Identity{}, Meta{}, errors.New("the log's metadata is truncated")
	}
	st, conf := &consensuspb.Status{}, &raftpb.ConfState{}
	rest := b[1+k:]
	if err := errors.Join(proto.Unmarshal(rest[:n], st), proto.Unmarshal(rest[n:], conf)); err != nil {
		return membership.Identity{}, Meta{}, fmt.Errorf("decode the log's metadata: %w", err)
	}
	return membership.IdentityOf(st), Meta{Applied: st.Applied, Conf: conf, State: membership.StateOf(st), Lineage: logid.LineageFromProto(st.Lineage)}, nil
}
