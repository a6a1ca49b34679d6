package node_test

import (
	"cmp"
	cryptorand "crypto/rand"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/consensusd/internal/memlog"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

const (
	worldTick     = 100 * time.Millisecond
	electionTicks = 10
)

// world is a cluster without goroutines: time, network and disks move when a
// test says so, and the same seed makes the same run.
type world struct {
	t        testing.TB
	clock    *clock.Manual
	rng      *rand.Rand
	now      int // ticks
	machines []*machine
	packets  []packet
	sent     int
	// cut tells which packets are lost.
	cut func(from, to uint64) bool
	// delay is how many ticks a packet travels; nil is none.
	delay   func() int
	noFills bool // stores are not filled
	// edit changes the configuration of nodes that start; it may be nil.
	edit func(*node.Config)
	// leaders records the election of each term.
	leaders map[uint64]*election
	// elected is called when a member wins an election; it may be nil.
	elected func(*machine)
	history history
	quorums quorums
	entries entries
	// Faults that must never happen; see planted_test.go. They may be nil.
	forge  func(packet) []packet // sent in place of one
	forget func(*machine)        // before it starts again
	hurry  func(*machine)        // while its disk is stalled
}

// machine is what a member has: its disk, its store, and its node while it is
// up.
type machine struct {
	world   *world
	id      uint64
	disk    uint64 // the number of its log
	epoch   uint64 // of its log
	log     worldLog
	metrics node.Metrics // of the node
	node    *node.Node   // nil while down
	paused  bool         // neither ticks nor takes anything
	stalled bool         // writes do not end
	retired bool         // the log is lost or replaced, and only the checks still read it
	report  *peerpb.Report
	self    *consensuspb.Member
	refused []uint64 // members that are told to go
	store   worldStore
	trouble string // why the peers have no stream to this member
}

type packet struct {
	from, to uint64
	as       uint64 // the sender that a forged packet claims, or 0
	due, seq int
	messages []*raftpb.Message
	report   *peerpb.Report
	accept   func() bool // decides on arrival whether the packet is delivered; it may be nil
}

func newWorld(t testing.TB, seed uint64, members int, edit ...func(*node.Config)) *world {
	t.Helper()
	w := &world{t: t, clock: &clock.Manual{}, rng: rand.New(rand.NewPCG(seed, 0)), leaders: map[uint64]*election{}, entries: entries{}}
	// The raft library draws its election timeouts from here.
	reader := cryptorand.Reader
	cryptorand.Reader = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8), byte(seed >> 16), byte(seed >> 24)})
	t.Cleanup(func() { cryptorand.Reader = reader })
	if len(edit) > 0 {
		w.edit = edit[0]
	}
	first := firstMembers(members)
	for _, m := range first {
		m := &machine{world: w, id: m.Id, disk: 100 + m.Id, epoch: 1, log: worldLog{memlog.New(), w}}
		w.machines = append(w.machines, m)
		m.start(first)
	}
	w.settle()
	return w
}

// firstMembers are those that a new cluster begins with.
func firstMembers(n int) (all membership.List) {
	for i := range n {
		all = append(all, &consensuspb.Member{Id: uint64(i + 1), Name: fmt.Sprintf("m%d", i+1)})
	}
	return all
}

// start runs a node on the machine's log, unless the log is retired. An empty log begins with the members first.
func (m *machine) start(first membership.List) {
	w := m.world
	w.t.Helper()
	if m.retired {
		return
	}
	if w.forget != nil && first == nil {
		w.forget(m)
	}
	start, err := node.ReadStart(m.log)
	if err != nil {
		w.t.Fatal(err)
	}
	m.store.ready, m.store.awaited = start.Applied, 0
	m.paused, m.stalled, m.report = false, false, nil
	cfg := node.Config{
		ID: membership.Identity{Cluster: 1, Member: m.id, Epoch: m.epoch, Log: m.disk}, Members: first,
		Self:        &consensuspb.Member{Name: fmt.Sprintf("m%d", m.id), StoreAddress: fmt.Sprintf("s%d", m.id)},
		LearnersMax: 1, StrictReconfig: true,
		Tick: worldTick, ElectionTicks: electionTicks,
		AppendBytesMax: 1 << 20, InflightBytesMax: 4 << 20, InflightMessagesMax: 64, UncommittedBytesMax: 16 << 20,
		LogBytesMax: 1 << 30, LogLagBytes: 1 << 20, LogTailEntries: 100, LogTailBytes: 1 << 20, DiskStallMax: 2 * time.Second,
	}
	if w.edit != nil {
		w.edit(&cfg)
	}
	m.metrics = metrics()
	m.node, err = node.New(cfg, node.Deps{Storage: m.log, Hub: &m.store, Sender: m, Clock: w.clock, Log: slog.New(slog.DiscardHandler), Metrics: m.metrics})
	if err != nil {
		w.t.Fatal(err)
	}
	// Streams open on both sides, each with a greeting.
	for _, o := range w.machines {
		if o != m && o.node != nil {
			m.greet(o.id)
			o.greet(m.id)
		}
	}
}

// crash ends the machine; what was not written is lost.
func (m *machine) crash() { m.node = nil }

func (m *machine) up() bool { return m.node != nil && !m.paused }

// Send implements node.Sender.
func (m *machine) Send(messages []*raftpb.Message) {
	for _, msg := range messages {
		p := packet{from: m.id, to: msg.GetTo(), messages: []*raftpb.Message{msg}}
		if t := msg.GetType(); t == raftpb.MsgHeartbeat || t == raftpb.MsgHeartbeatResp {
			p.report = m.report
		}
		m.world.send(p)
	}
}

// greet is the first message of a stream.
func (m *machine) greet(to uint64) {
	r := proto.CloneOf(m.report)
	r.Self = m.self
	m.world.send(packet{from: m.id, to: to, report: r})
}

// SetMembers implements node.Sender.
func (m *machine) SetMembers(s membership.State, self *consensuspb.Member) {
	m.refused, m.self = s.Removed, self
}

// SetReport implements node.Sender.
func (m *machine) SetReport(r *peerpb.Report) { m.report = r }

// Trouble implements node.Sender.
func (m *machine) Trouble(peer uint64) string { return cmp.Or(m.world.find(peer), &machine{}).trouble }

func (w *world) send(p packet) {
	if w.forge == nil {
		w.carry(p)
		return
	}
	for _, p := range w.forge(p) {
		w.carry(p)
	}
}

func (w *world) carry(p packet) {
	if w.cut != nil && w.cut(p.from, p.to) {
		return
	}
	p.due, p.seq = w.now, w.sent
	w.sent++
	if w.delay != nil {
		p.due += w.delay()
	}
	w.packets = append(w.packets, p)
}

func (w *world) find(id uint64) *machine {
	i := slices.IndexFunc(w.machines, func(m *machine) bool { return m.id == id })
	if i < 0 {
		return nil
	}
	return w.machines[i]
}

// tick passes a heartbeat on every machine, and what follows from it.
func (w *world) tick() {
	w.now++
	w.clock.Advance(worldTick)
	for _, m := range w.machines {
		if m.up() {
			m.node.Tick()
		}
	}
	w.settle()
}

// settle delivers and writes until nothing is left to do in this tick.
func (w *world) settle() {
	for busy := true; busy; {
		busy = w.deliver()
		for _, m := range w.machines {
			if m.up() && m.stalled && w.hurry != nil {
				w.hurry(m)
			}
			if !m.up() || m.stalled {
				continue
			}
			wrote, err := m.node.Write()
			if err != nil {
				w.t.Fatalf("member %d: %v", m.id, err)
			}
			busy = m.store.pull(m) || busy || wrote
		}
		w.check()
	}
}

// deliver takes the packets that are due, in the order of their arrival. Each machine
// works off all of its own at once, as a busy one does.
func (w *world) deliver() bool {
	var due []packet
	w.packets = slices.DeleteFunc(w.packets, func(p packet) bool {
		// A paused machine's packets wait in its sockets.
		if m := w.find(p.to); p.due > w.now || m != nil && m.paused {
			return false
		}
		due = append(due, p)
		return true
	})
	slices.SortStableFunc(due, func(a, b packet) int { return cmp.Or(cmp.Compare(a.due, b.due), cmp.Compare(a.seq, b.seq)) })
	for _, p := range due {
		if p.accept != nil && !p.accept() {
			continue
		}
		m := w.find(p.to)
		if m != nil && m.up() && slices.Contains(m.refused, p.from) {
			if from := w.find(p.from); from != nil && from.node != nil {
				from.node.Expelled(errs.ErrMemberRemoved)
			}
			continue
		}
		if m != nil && m.up() && !m.node.Ending() {
			m.node.Take(cmp.Or(p.as, p.from), p.messages, p.report)
		}
	}
	for _, m := range w.machines {
		if len(due) > 0 && m.up() {
			m.node.Pass()
		}
	}
	return len(due) > 0
}

// greetAll is what happens when streams open again.
func (w *world) greetAll() {
	for _, m := range w.machines {
		for _, o := range w.machines {
			if m != o && m.node != nil && o.node != nil {
				m.greet(o.id)
			}
		}
	}
}

// until ticks until something holds; it takes ticksMax at most.
func (w *world) until(what string, ticksMax int, ok func() bool) int {
	w.t.Helper()
	for n := range ticksMax + 1 {
		if ok() {
			return n
		}
		w.tick()
	}
	w.t.Fatalf("not within %d ticks: %s", ticksMax, what)
	return 0
}

// leader is who is known to lead by all that are up; nil when they differ.
func (w *world) leader() *machine {
	var id, term uint64
	for _, m := range w.machines {
		if !m.up() {
			continue
		}
		st, _ := m.node.Observe()
		if st.Leader == 0 || id != 0 && (st.Leader != id || st.Term != term) {
			return nil
		}
		id, term = st.Leader, st.Term
	}
	if m := w.find(id); m != nil && m.up() {
		return m
	}
	return nil
}

func (w *world) waitLeader() *machine {
	w.t.Helper()
	w.until("a leader known to all", 10*electionTicks, func() bool { return w.leader() != nil })
	return w.leader()
}

// answer passes time until a call is answered.
func (w *world) answer(poll func() (membership.State, error, bool)) (state membership.State, err error) {
	w.t.Helper()
	w.settle()
	w.until("the answer of a call", 20*electionTicks, func() (ok bool) {
		state, err, ok = poll()
		return ok
	})
	return state, err
}

// add is a new machine, not started yet.
func (w *world) add(id uint64) *machine {
	m := &machine{world: w, id: id, disk: 100 + id, epoch: 1, log: worldLog{memlog.New(), w}}
	w.machines = append(w.machines, m)
	return m
}

// join starts a new machine with the membership that the cluster told it.
func (m *machine) join(s membership.State) {
	m.world.t.Helper()
	if err := m.log.SaveMeta(node.Meta{State: s}); err != nil {
		m.world.t.Fatal(err)
	}
	m.start(nil)
}

func (m *machine) term() uint64 { st, _ := m.node.Observe(); return st.Term }
