package identity

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// Binding keeps a running gateway bound to a member.
type Binding struct {
	selector Selector
	edge     *rpc.Edge
	reader   *store.Reader
	election time.Duration
	offered  chan []*logpb.Gateway
	// settings, unless nil, replaces the settings of the selector.
	settings atomic.Pointer[map[string]string]
	// rebound holds a token after the member or the settings have changed. The Registration consumes it.
	rebound chan struct{}
}

// NewBinding returns a Binding that starts with the identity of e. When the member changes, the Binding updates
// the headers that e writes and the store that r prefers.
func NewBinding(s Selector, e *rpc.Edge, r *store.Reader, electionTimeout time.Duration) *Binding {
	return &Binding{selector: s, edge: e, reader: r, election: electionTimeout, offered: make(chan []*logpb.Gateway), rebound: make(chan struct{}, 1)}
}

// Member returns the ID of the member that the gateway is bound to.
func (b *Binding) Member() uint64 { return b.edge.Identity().MemberID }

// Row returns a new copy of the gateway's entry in the list of gateways.
func (b *Binding) Row() *logpb.Gateway {
	g := b.selector.Gateway
	return &logpb.Gateway{
		Name: g.Name, Member: b.Member(), ClientUrls: slices.Clone(g.ClientURLs), Pinned: g.Member != "", Fallback: g.Fallback, Separate: g.Separate,
		Settings: *cmp.Or(b.settings.Load(), &g.Settings),
	}
}

// Run rebinds the gateway in the cases that the package comment lists. It returns ctx's error when ctx ends.
func (b *Binding) Run(ctx context.Context) error {
	directory := b.selector.Directory
	for {
		changed := directory.Changed()
		if b.mustRebind(directory.View()) {
			id, err := b.selector.reselect(ctx)
			if err != nil {
				return err
			}
			b.selector.Log.Warn("cluster membership changed; binding to another member", "peer", fmt.Sprintf("%x", b.Member()), "member", fmt.Sprintf("%x", id.MemberID))
			b.bind(id)
		}
		select {
		case <-changed:
		case registered := <-b.offered:
			b.rebalance(registered)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// mustRebind reports whether the gateway's member was removed, or is a substitute for a configured member that
// is now a voter. A gateway inside a member takes no substitute, and rebinds only when its member has a new ID.
func (b *Binding) mustRebind(view cluster.View) bool {
	configured := b.selector.Gateway.Member
	if configured == Local {
		_, listed := view.Member(view.Local)
		return listed && view.Local != b.Member()
	}
	if view.Leader == 0 { // the membership may be incomplete
		return false
	}
	current, exists := view.Member(b.Member())
	if !exists || configured == "" || current.Name == configured {
		return !exists
	}
	id, err := Choose(view, nil, "", configured)
	wanted, _ := view.Member(id)
	return err == nil && id != current.Id && !wanted.Learner
}

// Offer lets a gateway without a configured member look for a voter with fewer gateways. A busy Binding ignores the offer.
func (b *Binding) Offer(registered []*logpb.Gateway) {
	if b.selector.Gateway.Member == "" {
		select {
		case b.offered <- registered:
		default:
		}
	}
}

// rebalance binds to the voter that Neglected assigns to this gateway, if there is one.
func (b *Binding) rebalance(registered []*logpb.Gateway) {
	id := b.edge.Identity()
	to := Neglected(b.selector.Directory.View(), registered, b.selector.Gateway.Name)
	if to != 0 && to != id.MemberID {
		b.selector.Log.Info("binding to a member that has fewer gateways", "member", fmt.Sprintf("%x", to))
		id.MemberID = to
		b.bind(id)
	}
}

func (b *Binding) bind(id rpc.Identity) {
	b.edge.Bind(id)
	b.reader.Prefer(id.MemberID)
	b.registerAgain()
}

// Publish replaces the settings in the gateway's registration.
func (b *Binding) Publish(settings map[string]string) {
	if !maps.Equal(settings, b.Row().Settings) {
		b.settings.Store(&settings)
		b.registerAgain()
	}
}

// registerAgain requests a registration under a new lease, by which the other gateways notice the change.
func (b *Binding) registerAgain() {
	clock.Wake(b.rebound)
}

// GatewayLeases returns the IDs of the leases under which gateways are registered, from a store that has applied a
// position.
func (b *Binding) GatewayLeases(ctx context.Context, at logid.ID) ([]int64, error) {
	status, err := members.StoreStatusAt(ctx, b.selector.Directory, b.Member(), at)
	if err != nil {
		return nil, err
	}
	ids := make([]int64, len(status.Gateways))
	for i, g := range status.Gateways {
		ids[i] = g.Lease
	}
	return ids, nil
}
