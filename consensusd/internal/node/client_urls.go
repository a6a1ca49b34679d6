package node

import (
	"context"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

const (
	// clientURLBytesMax limits the client URLs of one member, because every status carries them. The member's separate
	// gateways have the same limit.
	clientURLBytesMax = 8 << 10
	// gatewaysMax limits the separate gateways in the row of one member.
	gatewaysMax = 32
	// gatewayRetention is how long a silent gateway stays in its member's row. It covers the restart of a machine.
	gatewayRetention = 5 * time.Minute
)

// boundGateway identifies a gateway in the row of a member.
type boundGateway struct {
	member uint64
	name   string
}

// RecordClientURLs replaces the client URLs in a member's row. It writes no entry if they are unchanged.
func (n *Node) RecordClientURLs(ctx context.Context, id uint64, urls []string) error {
	if len(strings.Join(urls, ",")) > clientURLBytesMax {
		return rpctypes.ErrGRPCMemberBadURLs
	}
	_, err := n.changeMembers(ctx, func() (*raftpb.ConfChange, error) {
		row := proto.CloneOf(n.state.Members.Find(id))
		if row == nil {
			return nil, rpctypes.ErrGRPCMemberNotFound
		}
		if slices.Equal(row.ClientUrls, urls) {
			return nil, nil
		}
		row.ClientUrls = urls
		return confChange(raftpb.ConfChangeUpdateNode, row)
	})
	return err
}

// AnnounceGateway keeps the URLs of a separate gateway in a member's row for gatewayRetention. New URLs replace the
// earlier ones of the same gateway. Gateways with equal URLs, such as those behind a balancer, share one element.
// AnnounceGateway writes no entry if the row has the URLs already.
func (n *Node) AnnounceGateway(ctx context.Context, member uint64, gateway *consensuspb.AnnouncedGateway) error {
	if len(gateway.GetClientUrls()) == 0 {
		return rpctypes.ErrGRPCMemberBadURLs
	}
	_, err := n.changeMembers(ctx, func() (*raftpb.ConfChange, error) {
		row := n.state.Members.Find(member)
		if row == nil {
			return nil, rpctypes.ErrGRPCMemberNotFound
		}
		for _, g := range row.Gateways {
			if slices.Equal(g.ClientUrls, gateway.ClientUrls) {
				delete(n.silentSince, boundGateway{member, g.Name})
				return nil, nil
			}
		}
		delete(n.silentSince, boundGateway{member, gateway.Name})
		row = withoutGateway(row, gateway.Name)
		row.Gateways = append(row.Gateways, gateway)
		if len(row.Gateways) > gatewaysMax || proto.Size(&consensuspb.Member{Gateways: row.Gateways}) > clientURLBytesMax {
			return nil, errs.ErrTooManyRequests
		}
		return confChange(raftpb.ConfChangeUpdateNode, row)
	})
	return err
}

// maybeForgetGateway proposes to drop a gateway that has not announced itself for gatewayRetention. It is called each
// tick. The time starts again under a new leader. It does not run while the member is unreachable, because the gateway
// may be on the member's machine.
func (n *Node) maybeForgetGateway() {
	previous, now := n.silentSince, n.deps.Clock.Now()
	n.silentSince = make(map[boundGateway]time.Duration)
	for _, m := range n.state.Members {
		reachable := m.Id == n.cfg.ID.Member || n.heardWithin(m.Id, n.cfg.ElectionTicks)
		if !n.leads() || !reachable {
			continue
		}
		for _, g := range m.Gateways {
			key := boundGateway{m.Id, g.Name}
			since, known := previous[key]
			if !known {
				since = now
			}
			n.silentSince[key] = since
			if now-since >= gatewayRetention && len(n.changes) == 0 {
				n.queueChange(&change{done: make(chan changed, 1), plan: func() (*raftpb.ConfChange, error) {
					row := n.state.Members.Find(m.Id)
					if row == nil {
						return nil, nil
					}
					return confChange(raftpb.ConfChangeUpdateNode, withoutGateway(row, g.Name))
				}})
			}
		}
	}
}

// withoutGateway returns a copy of a row that lacks the named gateway.
func withoutGateway(row *consensuspb.Member, name string) *consensuspb.Member {
	row = proto.CloneOf(row)
	row.Gateways = slices.DeleteFunc(row.Gateways, func(g *consensuspb.AnnouncedGateway) bool { return g.Name == name })
	return row
}
