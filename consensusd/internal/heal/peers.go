package heal

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/keytext"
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

// dialURLs connects to the process at the peer URLs of m. It leaves the routes to the members unchanged, because
// m may claim a member's address.
func (p *Peers) dialURLs(m *consensuspb.Member) (grpc.ClientConnInterface, error) {
	address, err := membership.PeerAddress(m)
	if err != nil {
		return nil, rpctypes.ErrGRPCMemberBadURLs
	}
	if peers, ok := p.router.(*dial.Peers); ok {
		return peers.DialURLs(m.PeerUrls, dial.Control)
	}
	return p.dialer.Dial(address, dial.Control)
}

// Examine collects the peer's part of a Dispute.
func (p *Peers) Examine(ctx context.Context, peer *consensuspb.Member) (*Dispute, error) {
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	conn, err := p.dialURLs(peer)
	if err != nil {
		return nil, err
	}
	client, d := consensuspb.NewConsensusClient(conn), &Dispute{}
	if d.Peer, err = client.GetStatus(ctx, &consensuspb.GetStatusRequest{}); err != nil {
		return nil, err
	}
	if d.Peer.Role == consensuspb.Status_LEADER {
		read, err := client.ReadIndex(ctx, &consensuspb.ReadIndexRequest{})
		d.PeerLeads = err == nil && read.Term == d.Peer.Term
	}
	return d, nil
}

// CheckCaller returns an error unless the process that has sent r responds at its peer URL. A process with another
// member's flags would otherwise evict that member while it restarts.
func (p *Peers) CheckCaller(ctx context.Context, r *consensuspb.AdmitRequest) error {
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	conn, err := p.dialURLs(cmp.Or(r.Member, &consensuspb.Member{}))
	if err != nil {
		return err
	}
	switch found, err := consensuspb.NewRecoveryClient(conn).Inquire(ctx, &consensuspb.InquireRequest{}); {
	case err != nil:
		return status.Errorf(codes.FailedPrecondition, "the leader cannot reach this member at %s: %s",
			keytext.HidePassword(r.Member.PeerUrls[0]), status.Convert(err).Message())
	case found.Process != r.Process:
		return status.Errorf(codes.FailedPrecondition, "another process has the peer URL %s, and still responds",
			keytext.HidePassword(r.Member.PeerUrls[0]))
	}
	return nil
}
