package consensusd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/pkg/v3/netutil"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/dial"
)

const (
	// joinMax bounds how long a cluster may take to answer a member that joins it,
	// and joinTry one of its members. joinPause is between tries.
	joinMax   = 10 * time.Second
	joinTry   = 2 * time.Second
	joinPause = 100 * time.Millisecond
)

// join asks the running cluster who this member is.
func join(cfg Config, d dial.Dialer) (membership.Identity, node.Meta, error) {
	ctx, cancel := context.WithTimeout(context.Background(), joinMax)
	defer cancel()
	for {
		st, err := askMembers(ctx, cfg, d)
		if err == nil {
			if m := memberAt(ctx, st.Members, cfg.self().PeerUrls); m != nil {
				return membership.Identity{Cluster: st.ClusterId, Member: m.Id, Epoch: st.Epoch, Fork: st.Fork, Origin: st.Origin}, node.Meta{State: membership.StateOf(st)}, nil
			}
			err = fmt.Errorf("cluster %x has no member with the peer URLs %q: add it first (etcdctl member add)", st.ClusterId, cfg.self().PeerUrls)
			if st.Role == consensuspb.Status_LEADER {
				return membership.Identity{}, node.Meta{}, err // it would know
			}
		}
		select {
		case <-time.After(joinPause): // who was asked may not have heard of the member yet
		case <-ctx.Done():
			return membership.Identity{}, node.Meta{}, fmt.Errorf("join the cluster: %w", err)
		}
	}
}

// askMembers returns the status of the leader, else of the member that has seen
// most changes of the membership.
func askMembers(ctx context.Context, cfg Config, d dial.Dialer) (*consensuspb.Status, error) {
	var best *consensuspb.Status
	var failed []error
	for _, m := range cfg.Members {
		if m.Name == cfg.Name {
			continue
		}
		addr := m.row().ConsensusAddress
		st, err := askStatus(ctx, d, addr)
		switch {
		case err != nil:
			failed = append(failed, fmt.Errorf("ask member %s at %s: %w", m.Name, addr, err))
		case best != nil && best.ClusterId != st.ClusterId:
			return nil, fmt.Errorf("member %s at %s belongs to cluster %x, another one to %x", m.Name, addr, st.ClusterId, best.ClusterId)
		case st.Role == consensuspb.Status_LEADER:
			return st, nil
		case best == nil || st.MembersIndex > best.MembersIndex:
			best = st
		}
	}
	if best == nil {
		return nil, errors.Join(failed...)
	}
	return best, nil
}

func askStatus(ctx context.Context, d dial.Dialer, addr string) (*consensuspb.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTry)
	defer cancel()
	conn, err := d.Dial(addr, dial.Control)
	if err != nil {
		return nil, err
	}
	return consensuspb.NewConsensusClient(conn).GetStatus(ctx, &consensuspb.GetStatusRequest{})
}

// routeSeeds tells router, if it is not nil, where the configured members are.
func routeSeeds(router dial.Router, seeds membership.List, self uint64) {
	if router == nil {
		return
	}
	for _, m := range seeds {
		router.SetRoute(membership.Route(m, self))
	}
}

// memberAt returns the member with these peer URLs, in any order, or nil. If no member has exactly
// these URLs, it compares them after resolving host names, as etcd does.
func memberAt(ctx context.Context, members []*consensuspb.Member, urls []string) *consensuspb.Member {
	want := slices.Sorted(slices.Values(urls))
	for _, m := range members {
		if slices.Equal(slices.Sorted(slices.Values(m.PeerUrls)), want) {
			return m
		}
	}
	// The lookups run in parallel, because a name that does not resolve takes the whole timeout.
	ctx, cancel := context.WithTimeout(ctx, joinTry)
	defer cancel()
	matches := make(chan *consensuspb.Member, len(members))
	for _, m := range members {
		go func() {
			if equal, _ := netutil.URLStringsEqual(ctx, zap.NewNop(), m.PeerUrls, urls); !equal { // the error describes the difference
				m = nil
			}
			matches <- m
		}()
	}
	var found *consensuspb.Member
	for range members {
		if m := <-matches; m != nil && (found == nil || m.Log == 0) { // prefer a member that has not started
			found = m
		}
	}
	return found
}
