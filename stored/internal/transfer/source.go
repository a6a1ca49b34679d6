package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/dial"
	"github.com/quartet-kv/quartet/services/logid"
)

// ErrNoSource is returned by Begin while no peer can serve a state transfer.
var ErrNoSource = errors.New("no other member's store can serve as the source of a state transfer")

// askTimeout bounds each question before the export.
const askTimeout = 3 * time.Second

// Receiver finds the stores of the other members and copies their state.
type Receiver struct {
	Dialer dial.Dialer
	Log    *slog.Logger
	// Consensus holds addresses of consensusd. The first is the local member, which lists the peers.
	Consensus []string
}

// source is a store that can be copied.
type source struct {
	Peer
	leads bool
}

// Cluster returns the status of the local member. Other members are not asked, because they may
// have a different history.
func (r *Receiver) Cluster(ctx context.Context) (*consensuspb.Status, error) {
	s, err := r.ask(ctx, r.Consensus[0])
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r.Consensus[0], err)
	}
	return s, nil
}

func (r *Receiver) ask(ctx context.Context, addr string) (*consensuspb.Status, error) {
	conn, err := r.Dialer.Dial(addr, dial.Control)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	return consensuspb.NewConsensusClient(conn).GetStatus(ctx, &consensuspb.GetStatusRequest{})
}

// leader is who leads as far as any member knows: the own one, which waits for
// this store, may not know it yet.
func (r *Receiver) leader(ctx context.Context, c *consensuspb.Status) uint64 {
	leader := c.Leader
	for _, m := range c.Members {
		if leader != 0 {
			break
		}
		if m.Id == c.MemberId || m.ConsensusAddress == "" {
			continue
		}
		if s, err := r.ask(ctx, m.ConsensusAddress); err == nil {
			leader = s.Leader
		}
	}
	return leader
}

// Peer is the store of another member.
type Peer struct {
	Member *consensuspb.Member
	Client storepb.StoreClient
	status *storepb.Status // as of the call to Peers
}

// Peers returns the other members' stores that answer and have no different history, and the
// status of the local member.
func (r *Receiver) Peers(ctx context.Context) ([]Peer, *consensuspb.Status, error) {
	c, err := r.Cluster(ctx)
	if err != nil {
		return nil, nil, err
	}
	var all []Peer
	for _, m := range c.Members {
		if m.Id == c.MemberId || m.StoreAddress == "" {
			continue
		}
		conn, err := r.Dialer.Dial(m.StoreAddress, dial.Bulk)
		if err != nil {
			r.Log.Warn("connecting to a peer's store failed; skipping it", "member", m.Name, "err", err)
			continue
		}
		p := Peer{Member: m, Client: storepb.NewStoreClient(conn)}
		if p.status, err = p.Status(ctx); err == nil {
			err = foreign(p.status, c)
		}
		if err != nil {
			r.Log.Info("skipping a peer's store", "member", m.Name, "err", err)
			continue
		}
		all = append(all, p)
	}
	return all, c, nil
}

// sources are the stores that can be copied, best first, and the least index
// that is of use.
func (r *Receiver) sources(ctx context.Context) (all []source, least uint64, err error) {
	peers, c, err := r.Peers(ctx)
	if err != nil {
		return nil, 0, err
	}
	if c.First > 0 {
		least = c.First - 1
	}
	leader := r.leader(ctx, c)
	for _, p := range peers {
		s := source{Peer: p, leads: p.Member.Id == leader}
		if err := unfit(s.status, least); err != nil {
			r.Log.Info("a peer's store cannot serve as the source of a state transfer", "member", p.Member.Name, "err", err)
			continue
		}
		all = append(all, s)
	}
	slices.SortStableFunc(all, func(a, b source) int {
		if a.leads != b.leads {
			return cmp.Compare(btoi(a.leads), btoi(b.leads))
		}
		return cmp.Compare(b.status.Applied.GetIndex(), a.status.Applied.GetIndex())
	})
	if len(all) == 0 {
		return nil, least, fmt.Errorf("%w (it must have applied index %d)", ErrNoSource, least)
	}
	return all, least, nil
}

// Status asks a store where it stands.
func (p Peer) Status(ctx context.Context) (*storepb.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	return p.Client.GetStatus(ctx, &storepb.GetStatusRequest{})
}

// foreign returns an error if a store belongs to another cluster or history than the member c. That is also
// possible for a restored store that has not applied an entry yet.
func foreign(s *storepb.Status, c *consensuspb.Status) error {
	if s.Applied.GetEpoch() > 1 && s.Applied.GetIndex() == 0 {
		return errors.New("the store has not applied a log entry yet")
	}
	if c.ClusterId != 0 && s.ClusterId != 0 && s.ClusterId != c.ClusterId {
		return fmt.Errorf("the store belongs to cluster %x", s.ClusterId)
	}
	if h := (logid.History{Epoch: logid.Epoch(s.Applied.GetEpoch()), ID: s.History}); h.Differs(logid.HistoryOf(c)) {
		return fmt.Errorf("the store has a different history: %s, not %s", h, logid.HistoryOf(c))
	}
	return nil
}

// unfit is why a store cannot be copied, nil if it can.
func unfit(s *storepb.Status, least uint64) error {
	switch at := s.Applied; {
	case s.Fenced != "":
		return fmt.Errorf("the store is fenced: %s", s.Fenced)
	case s.Filling:
		return errors.New("the store is receiving a state transfer or rebuilding its index")
	case at.GetIndex() == 0 || at.GetIndex() < least:
		return fmt.Errorf("the store has applied index %d, but the local Raft log begins after index %d", at.GetIndex(), least)
	}
	return nil
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}
