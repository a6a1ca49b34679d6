package consensusd

import (
	"context"
	"slices"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// refuseOldPeers returns an error if this member starts this release for the first time, and a peer still runs one that is
// too old. members is the membership that the log has saved. Only an old row in it makes the start wait for the peers.
//
// The handshake of the Raft transport is not enough. It ends this member only if most peers are old, and by then a store
// in the same process may have converted its files, so that the member could not return to its old release.
func (c *Consensusd) refuseOldPeers(id membership.Identity, members membership.List) error {
	upgraded := members.Find(id.Member).GetRelease() == version.Release // the last release may have the same protocol
	if upgraded || !slices.ContainsFunc(members, func(m *consensuspb.Member) bool { return version.Check(m.Protocol) != nil }) {
		return nil
	}
	c.peers.Learn(members.Without(id.Member)...)
	for _, peer := range c.peers.Ask(context.Background()) {
		if err := version.CheckMember(peer.Status); err != nil && peer.Status.ClusterId == id.Cluster {
			return err
		}
	}
	return nil
}
