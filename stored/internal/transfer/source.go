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
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// askTimeout bounds each question before the export.
const askTimeout = 3 * time.Second

// Receiver finds the stores of the other members and copies their state.
type Receiver struct {
	Dialer dial.Dialer
	Log    *slog.Logger
	// Consensus holds addresses of consensusd. The first is the local member, which lists the peers.
	Consensus []string

	// stalls counts the transfers from each member that have stopped making progress.
	stalls map[uint64]int
}

// Local returns the status of the local member.
func (r *Receiver) Local(ctx context.Context) (*consensuspb.Status, error) {
	return r.ask(ctx, r.Consensus[0])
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
	Status *storepb.Status // as of the call to Peers
}

// Members returns the membership in the local member's status, or the later one of a snapshot for which that member waits.
func Members(local *consensuspb.Status) []*consensuspb.Member {
	if len(local.GetSnapshotMembers()) > 0 {
		return local.SnapshotMembers
	}
	return local.GetMembers()
}

// Peers returns the other members' stores that respond and have no different history, and the status of the local member.
func (r *Receiver) Peers(ctx context.Context) ([]Peer, *consensuspb.Status, error) {
	c, err := r.Local(ctx) // the other members may have a different history
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", r.Consensus[0], err)
	}
	var all []Peer
	for _, m := range Members(c) {
		if m.Id == c.MemberId || m.StoreAddress == "" {
			continue
		}
		conn, err := r.Dialer.Dial(m.StoreAddress, dial.Transfer)
		if err != nil {
			r.Log.Warn("connecting to a peer's store failed; skipping it", "member", m.Name, "err", err)
			continue
		}
		p := Peer{Member: m, Client: storepb.NewStoreClient(conn)}
		if p.Status, err = askStore(ctx, p.Client); err == nil {
			err = foreign(p.Status, c)
		}
		if err != nil {
			r.Log.Debug("skipping a peer's store", "member", m.Name, "err", err)
			continue
		}
		all = append(all, p)
	}
	return all, c, nil
}

// Sources returns the peers that are serving, have applied an index, and have no entry that the cluster has abandoned. local is
// the status of the local member.
//
// If that status has no lineage, the cluster's log is unknown. The confirmed stores are then
// the sources. If there is none, all stores are, because a new leader may need the copy before it can commit.
func Sources(peers []Peer, local *consensuspb.Status, index logid.Index) []Peer {
	sources := slices.DeleteFunc(slices.Clone(peers), func(p Peer) bool {
		return p.Status.Fenced != "" || p.Status.Filling || p.Status.Applied.GetIndex() < uint64(index)
	})
	if local.Lineage != nil {
		current := logid.LineageFromProto(local.Lineage)
		return slices.DeleteFunc(sources, func(p Peer) bool {
			return logid.LineageFromProto(p.Status.Lineage).Compare(current) == logid.Diverged || !within(p.Status.Applied, current)
		})
	}
	unconfirmed := func(p Peer) bool { return p.Status.Unconfirmed }
	if confirmed := slices.DeleteFunc(slices.Clone(sources), unconfirmed); len(confirmed) > 0 {
		return confirmed
	}
	return sources
}

// within reports whether a position is known to be in a log.
func within(at *logpb.LogID, log logid.Lineage) bool {
	relation := logid.LineageAt(logid.FromProto(at)).Compare(log)
	return relation == logid.Earlier || relation == logid.Same
}

// rank sorts the sources. Those that have stalled least often come first. Among them the latest term is first. Within a term,
// the most advanced follower comes first and the leader comes last.
func (r *Receiver) rank(sources []Peer, leader uint64) {
	slices.SortStableFunc(sources, func(a, b Peer) int {
		return cmp.Or(cmp.Compare(r.stalls[a.Member.Id], r.stalls[b.Member.Id]),
			cmp.Compare(b.Status.Applied.GetTerm(), a.Status.Applied.GetTerm()),
			cmp.Compare(btoi(a.Member.Id == leader), btoi(b.Member.Id == leader)),
			cmp.Compare(b.Status.Applied.GetIndex(), a.Status.Applied.GetIndex()))
	})
}

func askStore(ctx context.Context, client storepb.StoreClient) (*storepb.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	return client.GetStatus(ctx, &storepb.GetStatusRequest{})
}

// foreign returns an error if a store belongs to another cluster, history or origin than the member c. That is
// also possible for a restored store that has not applied an entry yet.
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
	origin := logid.OriginFromProto(s.Origin)
	if origin.Differs(logid.OriginOfLog(c)) {
		return fmt.Errorf("the store began with %s, but the log began with %s", origin, logid.OriginOfLog(c))
	}
	return nil
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}
