package node

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/consensusd/internal/deliver"
	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/errs"
)

// Config of a Node. All fields are needed.
type Config struct {
	ID      membership.Identity
	Members membership.List // the configured ones; they begin an empty log
	// Self is how the member wants to be listed: its name, and where its daemons
	// answer.
	Self *consensuspb.Member

	Tick          time.Duration // one heartbeat
	ElectionTicks int

	AppendBytesMax      uint64 // of one append message to a peer
	InflightBytesMax    uint64 // sent to a peer and not acknowledged
	InflightMessagesMax int
	UncommittedBytesMax uint64 // of proposals
	LogBytesMax         uint64 // the hard cap: when any member's log reaches it proposals are refused
	LogLagBytes         uint64 // up to here the log is kept for members that are behind
	LogTailEntries      uint64 // kept below what every store has synced
	LogTailBytes        uint64 // the same; the smaller of the two tails is kept

	LearnersMax     int  // beside those that were added as voters
	PromoteLearners bool // learners become voters by themselves, however they were added
	StrictReconfig  bool // refuse changes that could cost the quorum

	DiskStallMax time.Duration // a leader whose disk takes longer for one write hands over
}

// Metrics are the Node's.
type Metrics struct {
	Proposed      prometheus.Counter // entries
	Refused       prometheus.Counter // requests
	Reads         prometheus.Counter // asked
	ReadRounds    prometheus.Counter
	LeaderChanges prometheus.Counter
	AppendSeconds prometheus.Observer
	AppendEntries prometheus.Observer // entries per append
	Term          prometheus.Gauge
	Commit        prometheus.Gauge
	IsLeader      prometheus.Gauge
	LogFirst      prometheus.Gauge
	LogLast       prometheus.Gauge
	MessagesLate  prometheus.Counter // peer messages that waited for the loop
	Snapshots     prometheus.Counter // sent
	// PreVotes by what became of them: "sought" by this member; "granted" and
	// "refused" by it to others. Silence is a refusal: that of one who hears a leader.
	PreVotes *prometheus.CounterVec
	Yields   prometheus.Counter // leaderships handed over because the disk stalled or the store was gone
	// Candidates are the members that wait to become voters by themselves, by reason;
	// see promote.go. On all but the leader there are none.
	Candidates *prometheus.GaugeVec
}

// begin has every labelled series there from the start.
func (m *Metrics) begin() {
	for _, result := range []string{"sought", "granted", "refused"} {
		m.PreVotes.WithLabelValues(result)
	}
	for reason := range waitWords {
		m.Candidates.WithLabelValues(reason)
	}
}

// Sender is how messages leave; see transport.
type Sender interface {
	Send([]*raftpb.Message)
	SetReport(*peerpb.Report)
	SetMembers(s membership.State, self *consensuspb.Member)
	// Trouble is why a peer cannot be reached; "" when it can, or nobody knows.
	Trouble(peer uint64) string
}

// Hub is where committed entries go, and who knows how far the stores are; see
// deliver. Its methods do not block.
type Hub interface {
	Advance([]*raftpb.Entry)
	// Await refuses stores that have less than an index, so that they are filled,
	// until it is called with 0. Restart makes the log begin after an index.
	Await(index uint64)
	Restart(index uint64)
	SetState(deliver.State)
	Progress() deliver.Progress
}

// Deps of a Node.
type Deps struct {
	Storage Storage
	Hub     Hub
	Sender  Sender
	Clock   clock.Clock
	Log     *slog.Logger
	Metrics Metrics
}

// Depths of the loop's channels. Whoever finds one full waits, except for
// unreachable, which is dropped: raft will hear of it again.
const (
	proposeDepth     = 64
	readDepth        = 256
	peerDepth        = 64
	storedDepth      = 64
	unreachableDepth = 16
	// gatherMax bounds what one pass of the loop takes from its channels.
	gatherMax = 512
)

// Node is one member's raft.
type Node struct {
	cfg  Config
	deps Deps

	proposals   chan *proposal
	reads       chan *readAsk
	peers       chan peerBatch
	stored      chan []*raftpb.Message
	unreachable chan uint64
	orders      chan order
	expelled    chan error    // takes one
	attached    chan struct{} // a store came or went
	stopped     chan struct{} // closed when Run has ended

	appender   *appender
	leadership atomic.Pointer[Leadership] // nil unless leading, established
	view       atomic.Pointer[view]

	// Below: the loop's own.

	raw *raft.RawNode

	// What raft last said of itself.
	term, commit uint64
	lead         uint64
	role         raft.StateType

	// delivered is the last entry handed to the Hub.
	delivered, deliveredTerm uint64
	last                     uint64 // given to the appender
	state                    membership.State
	conf                     *raftpb.ConfState
	savedIndex               uint64 // of the metadata last written
	metaDue                  bool   // the membership has changed since

	dismissed   []uint64  // removed members that are told to go
	changes     []*change // the first is out
	changesMade uint64
	candidacies map[uint64]*candidacy
	waits       map[uint64]string // as the status has it; never changed, but replaced
	reasons     map[string]int    // for waiting, as last measured
	sinceChange int               // ticks since the quorum changed
	storeless   int               // ticks without an attached store
	farewell    int               // ticks since this member was removed

	// quorumWarningIn is the time until a lost quorum is logged; 0 or less if no warning is due.
	quorumWarningIn time.Duration

	pending      []*proposal // gathered, not yet proposed
	pendingBytes int
	round        readRound
	election     firstElection
	preVotes     int // asked of this member, and not answered
	cluster      clusterView
	snapshots    snapshots
	handover     handover
	traces       []traced
}

// New prepares a Node on its storage, which it begins if empty. The Hub must
// start where Start says.
func New(cfg Config, deps Deps) (*Node, error) {
	n := &Node{
		cfg: cfg, deps: deps,
		proposals:   make(chan *proposal, proposeDepth),
		reads:       make(chan *readAsk, readDepth),
		peers:       make(chan peerBatch, peerDepth),
		stored:      make(chan []*raftpb.Message, storedDepth),
		unreachable: make(chan uint64, unreachableDepth),
		orders:      make(chan order),
		expelled:    make(chan error, 1),
		attached:    make(chan struct{}, 1),
		stopped:     make(chan struct{}),
	}
	n.cluster.reports = make(map[uint64]*peerpb.Report)
	n.cluster.selves = make(map[uint64]*consensuspb.Member)
	n.cluster.heard = make(map[uint64]time.Duration)
	n.snapshots.sent = make(map[uint64]int)
	n.candidacies = make(map[uint64]*candidacy)
	if err := n.open(); err != nil {
		return nil, err
	}
	var err error
	if n.appender, err = newAppender(deps.Storage, n.stored, deps.Sender.Send, deps.Clock, deps.Metrics); err != nil {
		return nil, err
	}
	n.updateView()
	deps.Metrics.begin()
	deps.Sender.SetReport(&peerpb.Report{Members: n.state.Index}) // peers are greeted with it
	n.appender.members.Store(n.state.Index)
	n.tellSender()
	return n, nil
}

// open reads where the log stands and starts raft on it.
func (n *Node) open() error {
	start, err := ReadStart(n.deps.Storage)
	if err != nil {
		return err
	}
	n.state, n.conf, n.savedIndex = start.State, start.Conf, start.Applied
	if n.last, err = n.deps.Storage.LastIndex(); err != nil {
		return fmt.Errorf("read the log's last index: %w", err)
	}
	n.delivered, n.deliveredTerm = start.Applied, start.AppliedTerm
	n.raw, err = raft.NewRawNode(&raft.Config{
		ID:                        n.cfg.ID.Member,
		ElectionTick:              n.cfg.ElectionTicks,
		HeartbeatTick:             1,
		Storage:                   raftStorage{n.deps.Storage, n},
		Applied:                   start.Applied,
		AsyncStorageWrites:        true,
		MaxSizePerMsg:             n.cfg.AppendBytesMax,
		MaxCommittedSizePerReady:  committedBytesMax,
		MaxUncommittedEntriesSize: n.cfg.UncommittedBytesMax,
		MaxInflightMsgs:           n.cfg.InflightMessagesMax,
		MaxInflightBytes:          n.cfg.InflightBytesMax,
		CheckQuorum:               true,
		PreVote:                   true,
		ReadOnlyOption:            raft.ReadOnlySafe,
		DisableProposalForwarding: true,
		StepDownOnRemoval:         true,
		Logger:                    raftLogger{n.deps.Log},
	})
	if err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	if start.Empty {
		if err := n.begin(); err != nil {
			return err
		}
	}
	status := n.raw.BasicStatus()
	n.term, n.commit = status.GetTerm(), status.GetCommit()
	n.lead, n.role = status.Lead, status.RaftState
	return nil
}

// Run drives raft until ctx ends, and then hands leadership over, or until
// the storage fails. It may be called once.
func (n *Node) Run(ctx context.Context) error {
	defer close(n.stopped)
	inner, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	g, inner := errgroup.WithContext(inner)
	g.Go(func() error { return n.appender.run(inner) })
	g.Go(func() error {
		defer stop()
		return n.loop(ctx, inner)
	})
	return g.Wait()
}

// loop is the only goroutine that touches raft. It returns when ctx has ended
// and leadership is handed over, when inner ends, or when the member has no place
// in the cluster any more.
func (n *Node) loop(ctx, inner context.Context) (err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case readFailure:
			err = p.error
		default:
			panic(p)
		}
	}()
	ticker := n.deps.Clock.Ticker(n.cfg.Tick)
	defer ticker.Stop()
	defer n.stopLeading()
	done := ctx.Done()
	n.pass()
	for {
		select {
		case <-ticker.C():
			n.tick()
		case p := <-n.proposals:
			n.gather(p)
		case a := <-n.reads:
			n.onReadAsk(a)
		case b := <-n.peers:
			n.onPeer(b)
		case acks := <-n.stored:
			n.onStored(acks)
		case peer := <-n.unreachable:
			n.onUnreachable(peer)
		case <-n.attached:
			n.updateCluster()
			n.maybeTakeSnapshot()
		case o := <-n.orders:
			o.f()
			close(o.done)
		case <-done:
			n.startHandover()
			done = nil
		case err := <-n.expelled:
			return err
		case <-inner.Done():
			return nil
		}
		n.pass()
		if n.handover.done(n) {
			n.saveMeta(0)
			return nil
		}
	}
}

// pass takes what else gathered behind an event, and has raft work it off.
func (n *Node) pass() {
	n.takeGathered()
	n.propose()
	n.maybeAskRead()
	n.ready()
	if n.state.History == 0 {
		n.maybeList() // commit the history ID before the first client request, not a tick later
	}
	n.maybeChange()
	n.maybeCampaignAlone()
}

// takeGathered takes what else is there, without waiting.
func (n *Node) takeGathered() {
	for range gatherMax {
		select {
		case p := <-n.proposals:
			n.gather(p)
		case a := <-n.reads:
			n.onReadAsk(a)
		case b := <-n.peers:
			n.onPeer(b)
		case acks := <-n.stored:
			n.onStored(acks)
		default:
			return
		}
	}
}

// tick passes one heartbeat of time.
func (n *Node) tick() {
	n.tickRaft()
	n.round.onTick()
	n.maybeCampaign()
	n.maybeYield()
	n.maybeUrge()
	n.maybeList()
	n.maybePromote()
	n.checkSnapshots()
	n.updateCluster()
	n.handover.ticks--
	n.maybeEnd()
}

// onStored steps the appender's acknowledgements.
func (n *Node) onStored(acks []*raftpb.Message) {
	for _, m := range acks {
		n.step(m)
		if s := m.GetSnapshot(); s != nil {
			n.restore(s)
		}
	}
}

// step gives raft a message. What raft refuses is old news or a stranger's, and
// no reason to stop.
func (n *Node) step(m *raftpb.Message) {
	if err := n.raw.Step(m); err != nil {
		n.deps.Log.Debug("Raft rejected a message", "type", m.GetType(), "peer", fmt.Sprintf("%x", m.GetFrom()), "err", err)
	}
}

// order is what the loop does for somebody else.
type order struct {
	f    func()
	done chan struct{}
}

// do has the loop call f, and returns after it; or, when f is not called, with
// the reason.
func (n *Node) do(ctx context.Context, f func()) error {
	o := order{f, make(chan struct{})}
	select {
	case n.orders <- o:
		<-o.done
		return nil
	case <-n.stopped:
		return errStopped
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Attached tells the loop that a store came or went. It does not block.
func (n *Node) Attached() {
	select {
	case n.attached <- struct{}{}:
	default:
	}
}

// Stopped is closed when Run has ended.
func (n *Node) Stopped() <-chan struct{} { return n.stopped }

// peerBatch is what a peer sent at once.
type peerBatch struct {
	from     uint64
	messages []*raftpb.Message
	report   *peerpb.Report
}

// Receive implements transport.Receiver.
func (n *Node) Receive(ctx context.Context, from uint64, messages []*raftpb.Message, report *peerpb.Report) error {
	b := peerBatch{from, messages, report}
	select {
	case n.peers <- b:
		return nil
	default:
		n.deps.Metrics.MessagesLate.Add(float64(len(messages)))
	}
	select {
	case n.peers <- b:
		return nil
	case <-n.stopped:
		return errStopped
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Unreachable implements transport.Receiver.
func (n *Node) Unreachable(peer uint64) {
	select {
	case n.unreachable <- peer:
	default:
	}
}

// Expelled implements transport.Receiver.
func (n *Node) Expelled(err error) {
	select {
	case n.expelled <- err:
	default:
	}
}

// onPeer steps what a peer sent.
func (n *Node) onPeer(b peerBatch) {
	n.cluster.heard[b.from] = n.deps.Clock.Now()
	if b.report != nil {
		n.onReport(b.from, b.report)
	}
	for _, m := range b.messages {
		switch {
		case m.GetType() == raftpb.MsgSnap:
			n.holdSnapshot(m)
		case m.GetType() == raftpb.MsgHeartbeat && m.GetCommit() > n.last:
			// It names what this member has acknowledged, and no more than that.
			n.Expelled(errs.ErrLogLost)
		case m.GetType() == raftpb.MsgHeartbeatResp && m.GetLogTerm() != 0:
			n.learnCommit(b.from, m.GetCommit(), m.GetLogTerm())
			n.step(m)
		case m.GetType() == raftpb.MsgPreVote:
			n.preVotes++
			n.step(m)
		default:
			n.step(m)
		}
	}
}
