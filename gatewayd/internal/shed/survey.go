package shed

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// errLate postpones a round without a change of the policies, because a report that is just due may be on its way.
var errLate = errors.New("the report of a gateway is late")

// survey is what the stores know about the endpoints.
type survey struct {
	view cluster.View
	// stores has the status of each store that has responded, by member.
	stores map[uint64]*storepb.Status
	// states has the latest report of each gateway, by name.
	states map[string]*storepb.GatewayState
}

// checkMembers returns an error unless every member is a healthy voter.
func (s survey) checkMembers() error {
	leader, _ := s.view.Member(s.view.Leader)
	if !leader.Reachable {
		return errors.New("no leader is reachable")
	}
	for _, m := range s.view.Members {
		store := s.stores[m.Id]
		switch {
		case m.Learner:
			return fmt.Errorf("member %x is a learner", m.Id)
		case !m.Reachable, m.Status.GetLeader() != leader.Id, leader.Status.GetWaits()[m.Id] != "":
			return fmt.Errorf("member %x is unreachable or does not follow the leader", m.Id)
		case store == nil, m.StoreEjected, store.Filling, store.Fenced != "":
			return fmt.Errorf("the store of member %x does not serve, or runs release 0.4.0 or older", m.Id)
		}
	}
	return nil
}

// pool returns the gateways that share the streams. It returns an error unless every gateway that clients may know has
// served for the given time. The gateway of a member reports only if it sheds, and checkMembers covers it otherwise.
func (s survey) pool(serving time.Duration) (pool []*storepb.GatewayState, err error) {
	registered := map[string]bool{}
	for _, store := range s.stores {
		for _, g := range store.Gateways {
			registered[g.Name] = true
			if state := s.states[g.Name]; g.Separate && (state == nil || state.Stopped) {
				return nil, fmt.Errorf("gateway %q does not report its state", g.Name)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.states)) {
		state := s.states[name]
		age := time.Duration(state.AgeMs) * time.Millisecond
		switch {
		case state.Stopped, !state.Separate && !registered[name]:
			continue
		case age > 2*period:
			return nil, fmt.Errorf("gateway %q is silent", name)
		case state.ServingMs == 0:
			return nil, fmt.Errorf("gateway %q cannot serve", name)
		case state.ServingMs < serving.Milliseconds():
			return nil, fmt.Errorf("not all clients have connected again since gateway %q began to serve", name)
		case age > period:
			err = errLate
		}
		if state.Sheds {
			pool = append(pool, state)
		}
	}
	return pool, err
}

// standingOf compares the load of the named gateway with that of the pool.
func standingOf(pool []*storepb.GatewayState, name string, load func(*storepb.GatewayState) int64) (s standing) {
	var total int64
	for _, g := range pool {
		total += load(g)
	}
	n := int64(max(len(pool), 1))
	s.share = (total + n - 1) / n
	for _, g := range pool {
		if g.Name == name {
			s.own = load(g)
		} else {
			s.others, s.connections = append(s.others, load(g)), s.connections+g.Connections
		}
	}
	return s
}
