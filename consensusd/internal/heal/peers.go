package heal

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/dial"
	"github.com/quartet-kv/quartet/services/errs"
)

const (
	// askMax limits the requests to one peer, and admitMax the two membership changes of an admission.
	askMax   = 2 * time.Second
	admitMax = 10 * time.Second
	// peersMax limits the peers that Learn remembers.
	peersMax = 64
)

// Peers queries the configured members, and those that the cluster has gained since the configuration was
// written. It is safe for concurrent use.
type Peers struct {
	self   *consensuspb.Member
	dialer dial.Dialer
	router dial.Router // nil if the dialer needs no routes

	mu   sync.Mutex
	rows membership.List
}

// NewPeers returns the Peers of the member self, which is one of listed.
func NewPeers(self *consensuspb.Member, listed membership.List, d dial.Dialer, r dial.Router) *Peers {
	return &Peers{self: self, dialer: d, router: r, rows: listed.Without(self.Id)}
}

// Learn adds the members whose addresses are new.
func (p *Peers) Learn(rows ...*consensuspb.Member) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range rows {
		same := func(o *consensuspb.Member) bool { return o.ConsensusAddress == m.ConsensusAddress }
		if len(p.rows) < peersMax && !same(p.self) && !slices.ContainsFunc(p.rows, same) {
			p.rows = append(p.rows, m)
		}
	}
}

// Ask queries all peers in parallel. A leader that they name is included from the next call on.
func (p *Peers) Ask(ctx context.Context) []Peer {
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	p.mu.Lock()
	rows := slices.Clone(p.rows)
	p.mu.Unlock()
	peers := make([]Peer, len(rows))
	var asking sync.WaitGroup
	for i, m := range rows {
		asking.Go(func() { peers[i] = p.ask(ctx, m) })
	}
	asking.Wait()
	return peers
}

func (p *Peers) ask(ctx context.Context, m *consensuspb.Member) Peer {
	if p.router != nil {
		p.router.SetRoute(membership.Route(m, p.self.Id))
	}
	conn, err := p.dialer.Dial(m.ConsensusAddress, dial.Control)
	if err != nil {
		return Peer{Member: m, Err: err}
	}
	peer := Peer{Member: m}
	peer.Status, peer.Err = consensuspb.NewConsensusClient(conn).GetStatus(ctx, &consensuspb.GetStatusRequest{})
	if errors.Is(peer.Err, errs.ErrNotReady) {
		peer.Inquiry, peer.Err = consensuspb.NewRecoveryClient(conn).Inquire(ctx, &consensuspb.InquireRequest{})
	}
	if leader := membership.List(peer.Status.GetMembers()).Find(peer.Status.GetLeader()); leader != nil {
		p.Learn(leader)
	}
	return peer
}

// Admit sends a request to the leader that Ask has found.
func (p *Peers) Admit(ctx context.Context, leader Peer, r *consensuspb.AdmitRequest) error {
	ctx, cancel := context.WithTimeout(ctx, admitMax)
	defer cancel()
	conn, err := p.dialer.Dial(leader.Member.ConsensusAddress, dial.Control)
	if err == nil {
		_, err = consensuspb.NewRecoveryClient(conn).Admit(ctx, r)
	}
	return err
}
