package gatewayd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/identity"
	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// identifyRetry is the pause before the member is looked for again.
const identifyRetry = 200 * time.Millisecond

// memberPatience is how long a cluster with a leader may lack the member that the
// gateway was told to speak for. It may be joining, or have been removed.
const memberPatience = 10 * time.Second

// reachPatience is how long a gateway that may choose waits to hear from every voter.
const reachPatience = time.Second

// identify waits until a member is seen that the gateway can speak for: the one
// wanted, by name or id, or for "" any.
func (g *Gatewayd) identify(ctx context.Context, wanted string) (rpc.Identity, error) {
	said := ""
	var missing, listed time.Time // since when
	for {
		changed := g.directory.Changed()
		view := g.directory.View()
		if len(view.Members) > 0 && listed.IsZero() {
			listed = time.Now()
		}
		unheard := slices.ContainsFunc(view.Members, func(m cluster.Member) bool { return !m.Reachable && !m.Learner })
		if view.ClusterID != 0 && len(view.Members) > 0 && (wanted != "" || !unheard || time.Since(listed) > reachPatience) {
			member, err := identity.Choose(view, g.otherGateways(ctx, view.Leader), g.name, wanted)
			if err == nil {
				return rpc.Identity{ClusterID: view.ClusterID, MemberID: member}, nil
			}
			if said != err.Error() && view.Leader != 0 { // without a leader the membership may be incomplete
				said = err.Error()
				g.log.Warn("no member to speak for yet", "err", err)
			}
			switch {
			case view.Leader == 0:
				missing = time.Time{}
			case missing.IsZero():
				missing = time.Now()
			case time.Since(missing) > memberPatience:
				wanted = "" // any other will do
			}
		}
		select {
		case <-changed:
		case <-time.After(identifyRetry):
		case <-ctx.Done():
			return rpc.Identity{}, ctx.Err()
		}
	}
}

// identifyAnew finds a member when the one before is gone: the one that has the wanted
// name now, else any.
func (g *Gatewayd) identifyAnew(ctx context.Context) (rpc.Identity, error) {
	wanted := g.config.Member
	if _, err := identity.Choose(g.directory.View(), nil, g.name, wanted); err != nil {
		wanted = ""
	}
	return g.identify(ctx, wanted)
}

// otherGateways are those that a store knows; none when the choice does not
// depend on them, or no store answers.
func (g *Gatewayd) otherGateways(ctx context.Context, leader uint64) []*logpb.Gateway {
	if g.config.Member != "" {
		return nil
	}
	status, err := members.StoreStatus(ctx, g.directory, leader)
	if err != nil {
		return nil
	}
	return status.Gateways
}

// How often a gateway that may choose looks for a member without a gateway: often at first,
// for those that chose at the same time, and then every so many election timeouts.
const (
	settleLooks      = 6
	settlePause      = 500 * time.Millisecond
	settledElections = 5
)

// followMember finds another member to speak for when the one that the gateway speaks for
// was removed, when the configured one is there again, and when one has no gateway.
func (f *face) followMember(ctx context.Context) error {
	var look <-chan time.Time
	if f.wanted == "" {
		look = time.After(settlePause)
	}
	for looks := 0; ; {
		changed := f.directory.Changed()
		if view := f.directory.View(); view.Leader != 0 && f.misplaced(view) {
			id, err := f.identify(ctx)
			if err != nil {
				return err
			}
			f.log.Warn("the members have changed; speaking for another", "peer", fmt.Sprintf("%x", f.member()), "member", fmt.Sprintf("%x", id.MemberID))
			f.speakFor(id)
		}
		select {
		case <-changed:
		case <-look:
			f.settle(ctx)
			pause := settlePause
			if looks++; looks >= settleLooks {
				pause = settledElections * f.election
			}
			look = time.After(pause)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// misplaced tells whether the gateway's member is gone, or stands in for the configured
// one, which votes now.
func (f *face) misplaced(view cluster.View) bool {
	now, there := view.Member(f.member())
	if !there || f.wanted == "" || now.Name == f.wanted {
		return !there
	}
	id, err := identity.Choose(view, nil, "", f.wanted)
	wanted, _ := view.Member(id)
	return err == nil && id != now.Id && !wanted.Learner
}

// settle turns to a member without a gateway, if it is this one's turn; see identity.Neglected.
func (f *face) settle(ctx context.Context) {
	id := f.edge.Identity()
	status, err := members.StoreStatus(ctx, f.directory, id.MemberID)
	if err != nil {
		return
	}
	if to := identity.Neglected(f.directory.View(), status.Gateways, f.row(id.MemberID).Name); to != 0 && to != id.MemberID {
		f.log.Info("speaking for a member that has no gateway", "member", fmt.Sprintf("%x", to))
		id.MemberID = to
		f.speakFor(id)
	}
}

// speakFor changes headers, the store that is read and the gateway's row.
func (f *face) speakFor(id rpc.Identity) {
	f.edge.SpeakFor(id)
	f.reader.Prefer(id.MemberID)
	select {
	case f.moved <- struct{}{}:
	default:
	}
}
