package etcddir

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	"go.etcd.io/etcd/server/v3/storage/datadir"
)

// Members is a membership.
type Members map[types.ID]membership.Member

// Voters returns the sorted IDs of the members that are no learners.
func (members Members) Voters() []uint64 {
	var ids []uint64
	for id, m := range members {
		if !m.IsLearner {
			ids = append(ids, uint64(id))
		}
	}
	slices.Sort(ids)
	return ids
}

// usesURLOf reports whether a member other than m has one of m's peer URLs.
func (members Members) usesURLOf(m membership.Member) bool {
	for id, other := range members {
		if id != m.ID && slices.ContainsFunc(other.PeerURLs, func(u string) bool { return slices.Contains(m.PeerURLs, u) }) {
			return true
		}
	}
	return false
}

// readMembership applies the configuration changes of the WAL to the membership of its snapshot.
//
// The database lists the members too, but before etcd 3.6 it may keep the members of a cluster that
// it was restored from. It is used only if there is no snapshot file, which etcd 3.7 does not need.
func (d *Dir) readMembership() error {
	members, after := Members{}, d.log.snapshot.Index
	if after > 0 {
		var err error
		name := fmt.Sprintf("%016x-%016x.snap", d.log.snapshot.Term, after)
		if members, err = readSnapshotMembers(filepath.Join(datadir.ToSnapDir(d.config.DataDir), name)); err != nil {
			return fmt.Errorf("the snapshot file %s: %w", name, err)
		}
		if len(members) == 0 {
			members, after = maps.Clone(d.db.members), d.db.applied
		}
	}
	d.Committed = maps.Clone(members)
	for _, e := range d.log.entries {
		if e.GetIndex() <= after || e.GetType() != raftpb.EntryConfChange {
			continue
		}
		if err := d.applyChange(members, e); err != nil {
			return fmt.Errorf("the configuration change in entry %d: %w", e.GetIndex(), err)
		}
		if e.GetIndex() <= d.Commit {
			d.Committed = maps.Clone(members)
		}
	}
	if len(d.Committed.Voters()) == 0 {
		return errors.New("the member has not received the membership of its cluster yet: let it join with etcd first")
	}
	for id, m := range members { // a member that was added later has published its name outside the changes
		m.Name = cmp.Or(d.db.members[id].Name, m.Name)
		members[id] = m
	}
	d.Latest = members
	return nil
}

// applyChange applies a configuration change. etcd validates a change only after it is committed, so
// the WAL also holds changes that had no effect.
func (d *Dir) applyChange(members Members, e *raftpb.Entry) error {
	var change raftpb.ConfChange
	if err := proto.Unmarshal(e.Data, &change); err != nil {
		return err
	}
	id := types.ID(change.GetNodeId())
	old, exists := members[id]
	if change.GetType() == raftpb.ConfChangeRemoveNode {
		delete(members, id)
		return nil
	}
	var c membership.ConfigChangeContext
	if err := json.Unmarshal(change.Context, &c); err != nil {
		return err
	}
	switch {
	case change.GetType() == raftpb.ConfChangeUpdateNode:
		if exists && !members.usesURLOf(c.Member) {
			old.PeerURLs = c.PeerURLs
			members[id] = old
		}
	case c.IsPromote:
		if exists {
			old.IsLearner = false
			members[id] = old
		}
	case exists || members.usesURLOf(c.Member):
	case c.IsLearner && !d.acceptsLearner(members, id):
	default:
		members[id] = c.Member
	}
	return nil
}

// acceptsLearner reports whether etcd added a learner. The limit may have been higher at that time.
func (d *Dir) acceptsLearner(members Members, id types.ID) bool {
	_, known := d.db.members[id]
	return known || d.db.removed[id] || len(members)-len(members.Voters()) < d.config.LearnersMax
}

// v2Node is a key or a directory of the v2 store, which is the content of a snapshot file.
type v2Node struct {
	Value    string
	Children map[string]v2Node
}

// readSnapshotMembers returns no members if the file does not exist or has no v2 store.
func readSnapshotMembers(path string) (Members, error) {
	snapshot, err := snap.Read(logger, path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(snapshot.Data) == 0 {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var store struct{ Root v2Node }
	if err := json.Unmarshal(snapshot.Data, &store); err != nil {
		return nil, err
	}
	members := Members{}
	for name, node := range store.Root.Children["0"].Children["members"].Children {
		var m membership.Member
		if m.ID, err = types.IDFromString(name); err != nil {
			return nil, err
		}
		for _, attributes := range node.Children {
			if err := json.Unmarshal([]byte(attributes.Value), &m); err != nil {
				return nil, err
			}
		}
		if len(m.PeerURLs) > 0 { // a name can be published after the member's removal
			members[m.ID] = m
		}
	}
	return members, nil
}
