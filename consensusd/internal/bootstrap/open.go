package bootstrap

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// OpenLog opens the log of the member that the configuration describes as self. If there is no log, it
// creates one with the identity and metadata that first returns. As in etcd, an existing log determines
// the member's identity, and the configured initial membership is ignored.
func OpenLog(o raftlog.Options, self *consensuspb.Member, first func() (membership.Identity, node.Meta, error)) (*node.DiskStorage, *Marker, error) {
	exists, err := raftlog.Exists(o)
	if err != nil {
		return nil, nil, err
	}
	marker, err := DirOf(o).ReadMarker()
	if err == nil {
		err = marker.CheckLog(exists)
	}
	if err != nil {
		return nil, nil, err
	}
	if !exists {
		id, meta, err := first()
		if err != nil {
			return nil, nil, err
		}
		store, err := create(o, id, meta)
		return store, marker, err
	}
	l, err := raftlog.Open(o)
	if err != nil {
		return nil, nil, err
	}
	id, meta, err := node.DecodeMeta(l.Meta())
	if err == nil {
		err = checkName(o.Dir, self, id, meta.State.Members)
	}
	if err != nil {
		return nil, nil, errors.Join(err, l.Close())
	}
	return &node.DiskStorage{Log: l, ID: id}, marker, nil
}

// create creates a log with a random log number.
func create(o raftlog.Options, id membership.Identity, meta node.Meta) (*node.DiskStorage, error) {
	for id.Log == 0 {
		id.Log = rand.Uint64()
	}
	l, err := raftlog.Create(o, node.EncodeMeta(id, meta))
	if err != nil {
		return nil, err
	}
	return &node.DiskStorage{Log: l, ID: id}, nil
}

// checkName refuses to start a standalone consensusd under the name of another member. The data
// directories were probably mixed up, and the member would be listed with the other member's store
// and lessor. Any other new name is a rename. Colocated daemons take no addresses from the flags.
func checkName(dir string, self *consensuspb.Member, id membership.Identity, members membership.List) error {
	name := members.Find(id.Member).GetName()
	taken := slices.ContainsFunc(members, func(m *consensuspb.Member) bool { return m.Name == self.Name })
	if name == "" || name == self.Name || !taken || membership.Colocated(self) {
		return nil
	}
	return fmt.Errorf("the log in %s belongs to member %s (%x of cluster %x), not to %s, which is another member: check --name and --data-dir",
		dir, name, id.Member, id.Cluster, self.Name)
}
