package consensusd

import (
	"context"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// refuseOldPeers returns an error if this member has last run a release that is too old, and a peer still runs one.
// members is the membership that the log has saved.
//
// The handshake of the Raft transport refuses such peers too. But by then, a store in the same process may have converted
// its files, so that the member could not return to its old release.
func (c *Consensusd) refuseOldPeers(id membership.Identity, members membership.List) error {
	if version.Check(members.Find(id.Member).GetProtocol()) == nil {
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
