package transport

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// Receiver takes what peers send.
type Receiver interface {
	// Receive takes a batch; report is nil when the peer sent none. It may block
	// for flow control, until ctx ends.
	Receive(ctx context.Context, from uint64, messages []*raftpb.Message, report *peerpb.Report) error
	// Unreachable says that messages to a peer were lost. It does not block.
	Unreachable(peer uint64)
	// Down reports that a peer's process has probably ended. It does not block.
	Down(peer uint64)
	// Expelled says that a peer refuses this member for good (ErrMemberRemoved or
	// ErrLogLost), or most do for its build (ErrTooOld). It does not block.
	Expelled(err error)
}

// Metrics are the transport's, by class of stream ("control", "bulk").
type Metrics struct {
	Sent, Dropped *prometheus.CounterVec // messages
	SentBytes     *prometheus.CounterVec
	// By peer: what etcd's dashboards and alerts ask for. A failure is a message that
	// found no stream, or a stream that broke or could not be opened.
	To, From, Failures *prometheus.CounterVec
	RoundTrip          *prometheus.HistogramVec
	// Active, by this member and its peer, is 1 while the control stream is open.
	Active *prometheus.GaugeVec
	// LostHeartbeats are those that did not leave.
	LostHeartbeats prometheus.Counter
}

// Transport connects one member with its peers.
type Transport struct {
	// Refusal, if it is set before Bind, can refuse each batch whose sender is not known to be removed or to have another log.
	Refusal func(context.Context) error

	id       membership.Identity
	dialer   dial.Dialer
	router   dial.Router // nil if the dialer needs no routes
	log      *slog.Logger
	metrics  Metrics
	receiver Receiver      // set by Bind
	running  chan struct{} // closed by Bind
	stopped  chan struct{} // closed when Run has ended
	disputes chan Dispute

	report  atomic.Pointer[peerpb.Report]
	lineage atomic.Pointer[logpb.Lineage]
	self    atomic.Pointer[consensuspb.Member]
	roster  atomic.Pointer[roster]

	otherHistoryLogged, otherSeedLogged atomic.Pointer[time.Time] // see logOtherHistory

	// mu is taken to change the roster; reading it takes no lock.
	mu struct {
		sync.Mutex
		ctx     context.Context // of Run; nil before and after
		senders sync.WaitGroup
		// apart are members whose build and this one's do not work together: true for
		// those that have said so.
		apart map[uint64]bool
		// announced holds the rows from the handshakes of peers whose membership was newer.
		announced map[uint64]announcement
	}
}

// roster is whom the transport knows. It is immutable.
type roster struct {
	peers   map[uint64]*peer
	members membership.State
}

// peer is the sending side to one member.
type peer struct {
	id      uint64
	address string
	control *outbox
	bulk    *outbox
	stop    context.CancelFunc // nil while nothing runs
	trouble atomic.Pointer[string]
	// asked is when the unanswered heartbeat was sent, or nil.
	asked atomic.Pointer[time.Time]
	// refused and inbound show whether the peer is down; see down.go.
	refused atomic.Bool
	inbound atomic.Int32
}

// New returns a Transport for a member without peers.
func New(id membership.Identity, d dial.Dialer, log *slog.Logger, m Metrics) *Transport {
	t := &Transport{id: id, dialer: d, log: log, metrics: m, running: make(chan struct{}), stopped: make(chan struct{})}
	t.disputes = make(chan Dispute, disputesMax)
	t.roster.Store(&roster{})
	t.mu.announced = make(map[uint64]announcement)
	return t
}

// Bind names who takes what peers send. It is called once, before Send and Run.
func (t *Transport) Bind(r Receiver) {
	t.receiver = r
	close(t.running)
}

// Run sends until ctx ends. It may be called once.
func (t *Transport) Run(ctx context.Context) error {
	defer close(t.stopped)
	t.mu.Lock()
	t.mu.ctx = ctx
	for _, p := range t.roster.Load().peers {
		t.startLocked(p)
	}
	t.mu.Unlock()
	<-ctx.Done()
	t.mu.Lock()
	t.mu.ctx = nil
	t.mu.Unlock()
	t.mu.senders.Wait()
	return nil
}

// SetMembers connects with the members of s and with nobody else. self is how
// this member wants to be listed, which peers are greeted with.
func (t *Transport) SetMembers(s membership.State, self *consensuspb.Member) {
	if !proto.Equal(t.self.Load(), self) { // senders compare the pointer
		t.self.Store(self)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	old := t.roster.Load().peers
	next := make(map[uint64]*peer, len(s.Members))
	rows := t.currentRowsLocked(s)
	t.route(rows...)
	for _, m := range rows {
		if m.Id != t.id.Member {
			next[m.Id] = t.peerLocked(old[m.Id], m)
		}
	}
	t.replaceLocked(next, s)
}

// welcome connects with a peer at the URLs of its handshake. This member was away while the peer
// joined or moved, and may have no other source for them. index is that of the peer's membership.
func (t *Transport) welcome(m *consensuspb.Member, index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.roster.Load()
	if r.peers[m.Id] != nil && index <= r.members.Index {
		return
	}
	t.mu.announced[m.Id] = announcement{m, index}
	t.route(m)
	next := make(map[uint64]*peer, len(r.peers)+1)
	maps.Copy(next, r.peers)
	next[m.Id] = t.peerLocked(r.peers[m.Id], m)
	t.replaceLocked(next, r.members)
}

// peerLocked is old if m is reached where old is, else a new peer.
func (t *Transport) peerLocked(old *peer, m *consensuspb.Member) *peer {
	address, err := membership.PeerAddress(m)
	if err != nil {
		t.log.Warn("a member has no valid peer address and cannot be reached", "peer", fmt.Sprintf("%x", m.Id), "err", err)
	}
	if old != nil && old.address == address {
		return old
	}
	p := &peer{id: m.Id, address: address, control: newOutbox(), bulk: newOutbox()}
	if t.mu.ctx != nil {
		t.startLocked(p)
	}
	return p
}

func (t *Transport) replaceLocked(next map[uint64]*peer, s membership.State) {
	old := t.roster.Load().peers
	t.roster.Store(&roster{next, s})
	for id, p := range old {
		if next[id] != p && p.stop != nil {
			p.stop()
		}
	}
}

func (t *Transport) startLocked(p *peer) {
	ctx, stop := context.WithCancel(t.mu.ctx)
	p.stop = stop
	for _, s := range []*sender{
		{transport: t, peer: p, box: p.control, class: dial.Control, name: "control"},
		{transport: t, peer: p, box: p.bulk, class: dial.Bulk, name: "bulk"},
	} {
		t.mu.senders.Go(func() { s.run(ctx) })
	}
}

// began forgets what was found of a peer's build: it may have another one since.
func (t *Transport) began(peer uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.mu.apart, peer)
}

// tooFar records that a peer's release is too old for this one. If refused is true, the peer has said the reverse.
// The member that differs from most others exits. That is the first member to skip a release, or the last one of an old
// release. Of two members, the newer one exits.
func (t *Transport) tooFar(peer uint64, refused bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.apart == nil {
		t.mu.apart = make(map[uint64]bool)
	}
	t.mu.apart[peer] = refused
	n := 0
	for _, one := range t.mu.apart {
		if one == refused {
			n++
		}
	}
	if others := len(t.roster.Load().peers); 2*n > others && (!refused || others > 1) {
		why := errs.ErrTooOld
		if !refused {
			why = version.MostAreOld
		}
		t.receiver.Expelled(why)
	}
}

// SetReport sets the report for handshakes, heartbeats and their responses. Each stream sends its lineage once, before the
// next message. The Transport owns r afterwards, and compares the lineage by its address.
func (t *Transport) SetReport(r *peerpb.Report) {
	t.lineage.Store(r.Lineage)
	r.Lineage = nil
	t.report.Store(r)
}

// Send queues messages for their receivers. Messages for one peer and of one
// class arrive in the order sent, or not at all.
func (t *Transport) Send(messages []*raftpb.Message) {
	peers := t.roster.Load().peers
	for _, m := range messages {
		p := peers[m.GetTo()]
		if p == nil {
			continue // a member that is gone
		}
		box, class := p.control, "control"
		if m.GetType() == raftpb.MsgApp {
			box, class = p.bulk, "bulk"
		}
		if !box.put(m) {
			t.metrics.Dropped.WithLabelValues(class).Inc()
			t.metrics.Failures.WithLabelValues(p.describe()).Inc()
			if m.GetType() == raftpb.MsgHeartbeat {
				t.metrics.LostHeartbeats.Inc()
			}
			if m.GetType() == raftpb.MsgApp {
				t.receiver.Unreachable(p.id)
			}
		}
	}
}

// Trouble is why nothing can be sent to a peer, as far as that is known.
func (t *Transport) Trouble(peer uint64) string {
	if p := t.roster.Load().peers[peer]; p != nil {
		if why := p.trouble.Load(); why != nil {
			return *why
		}
	}
	return ""
}

// describe names a peer in logs.
func (p *peer) describe() string { return strconv.FormatUint(p.id, 16) }
