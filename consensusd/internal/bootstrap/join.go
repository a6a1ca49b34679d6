package bootstrap

import (
	"cmp"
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
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

const (
	// joinMax limits the requests of a join, and joinTry one request to one member. joinPause separates attempts.
	// etcd waits 10 s for a connection. Package dial needs up to 5 s more for such a slow connection.
	joinMax   = 15 * time.Second
	joinTry   = 5 * time.Second
	joinPause = 100 * time.Millisecond
	// resolveMax is etcd's limit for resolving the host names in peer URLs.
	resolveMax = 30 * time.Second
)

// Join returns the identity and the membership for the log of a member that was added to a running
// cluster. It queries the seeds other than self, and finds self in the response by its peer URLs.
func Join(self *consensuspb.Member, seeds []*consensuspb.Member, d dial.Dialer) (membership.Identity, node.Meta, error) {
	ctx, cancel := context.WithTimeout(context.Background(), joinMax)
	defer cancel()
	for {
		st, err := askMembers(ctx, self.Name, seeds, d)
		if err == nil {
			m := memberAt(st.Members, self.PeerUrls)
			if m != nil {
				id, meta := joined(st, m.Id)
				return id, meta, nil
			}
			err = fmt.Errorf("cluster %x has no member with the peer URLs %q: add it first (etcdctl member add)", st.ClusterId, self.PeerUrls)
			if st.Role == consensuspb.Status_LEADER {
				return membership.Identity{}, node.Meta{}, err // the leader's membership is current
			}
		}
		if clock.Sleep(ctx, joinPause) != nil { // a follower may not have applied the addition yet
			return membership.Identity{}, node.Meta{}, fmt.Errorf("join the cluster in --initial-cluster or --member: %w", err)
		}
	}
}

// joined returns the identity and the metadata of a new log for a member of the cluster that st describes.
func joined(st *consensuspb.Status, member uint64) (membership.Identity, node.Meta) {
	id := membership.IdentityOf(st)
	id.Member, id.Log = member, 0
	return id, node.Meta{State: membership.StateOf(st)}
}

// askMembers returns the status of the leader, or else of the member with the newest membership.
func askMembers(ctx context.Context, self string, seeds []*consensuspb.Member, d dial.Dialer) (*consensuspb.Status, error) {
	var best *consensuspb.Status
	var failed []error
	for _, m := range seeds {
		if m.Name == self {
			continue
		}
		addr := m.ConsensusAddress
		st, err := askStatus(ctx, d, addr)
		switch {
		case err != nil:
			failed = append(failed, fmt.Errorf("get the status of member %s at %s: %w", m.Name, addr, err))
		case best != nil && best.ClusterId != st.ClusterId:
			return nil, fmt.Errorf("member %s at %s belongs to cluster %x, but another configured member belongs to cluster %x", m.Name, addr, st.ClusterId, best.ClusterId)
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

// RouteSeeds gives router, if it is not nil, the routes to the configured members.
func RouteSeeds(router dial.Router, seeds membership.List, self uint64) {
	if router == nil {
		return
	}
	for _, m := range seeds {
		router.SetRoute(membership.Route(m, self))
	}
}

// memberAt returns the member with these peer URLs, in any order, or nil. If no member has exactly
// these URLs, it compares them after resolving host names, as etcd does.
func memberAt(members []*consensuspb.Member, urls []string) *consensuspb.Member {
	want := slices.Sorted(slices.Values(urls))
	for _, m := range members {
		if slices.Equal(slices.Sorted(slices.Values(m.PeerUrls)), want) {
			return m
		}
	}
	// The lookups run in parallel, because a name that does not resolve takes the whole timeout.
	ctx, cancel := context.WithTimeout(context.Background(), resolveMax)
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
		m := <-matches
		if m != nil && m.Log == 0 {
			return m // a member that has not started is the best match
		}
		found = cmp.Or(found, m)
	}
	return found
}
