package node_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/heal"
	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// TestSelfHealSimulation starts empty members with self-healing. It wipes, corrupts and rolls back the directories
// of a minority, while any member may crash, stall or be cut off, and while the cluster grows and shrinks. The cluster
// must heal when the faults stop. At last a majority loses its logs, and no second history may begin. The invariants of
// world.check hold throughout.
//
// The test runs a tenth of -seeds. To repeat one seed: go test -run 'TestSelfHealSimulation$' -seed N -seeds 1
func TestSelfHealSimulation(t *testing.T) {
	for i := range (*seedsFlag + 9) / 10 {
		t.Run(fmt.Sprint(*seedFlag+i), func(t *testing.T) { newHealing(t, *seedFlag+i, healBug{}).run() })
	}
}

// healing is a simulation of hosts.
type healing struct {
	*simulation
	bug      healBug
	hosts    []*host
	owner    map[uint64]*host // by member ID
	founders membership.List
	faulty   bool           // faults are being injected
	side     map[*host]bool // of the partition
	oneWay   bool
	days     int // added to the wall clock
	backup   bool
	restorer *host
	greeted  map[[2]*node.Node]bool
	received map[link]int // the tick of the last packet
}

type link struct {
	from uint64
	to   *node.Node
}

func newHealing(t testing.TB, seed uint64, bug healBug) *healing {
	s := &healing{
		simulation: &simulation{world: newWorld(t, seed, 0), nextID: 100}, bug: bug,
		owner: map[uint64]*host{}, greeted: map[[2]*node.Node]bool{}, received: map[link]int{},
	}
	s.edit = func(c *node.Config) {
		shortLog(c)
		c.Self, c.Members = s.owner[c.ID.Member].self, s.founders
	}
	s.forge, s.delay = s.transport, func() int { return s.rng.IntN(s.slow + 1) }
	for range []int{1, 3, 5, 3, 5}[seed%5] {
		s.founders = append(s.founders, s.addHost())
	}
	t.Cleanup(s.explain)
	return s
}

func (s *healing) addHost() *consensuspb.Member {
	h := &host{s: s, self: row(uint64(len(s.hosts) + 1))}
	h.self.Name = fmt.Sprint("m", h.self.Id)
	s.hosts = append(s.hosts, h)
	h.retire(heal.NoLog)
	return h.self
}

func (s *healing) run() {
	for range 2 {
		s.faulty, s.elected, s.slow, s.loss = true, s.maybeCutPower, s.rng.IntN(3), 0.02*float64(s.rng.IntN(2))
		for range 40 * electionTicks {
			s.inject(s.hosts[s.rng.IntN(len(s.hosts))])
			if s.rng.IntN(3) == 0 {
				s.offer()
				s.read()
			}
			s.step()
			s.tick()
		}
		s.expectHealed()
	}
	s.loseMajority()
}

// step runs the hosts and the operator for one tick.
func (s *healing) step() {
	s.mend(false)
	for _, h := range s.hosts {
		h.tick()
		if h.rolledBack && !slices.ContainsFunc(s.machines, func(o *machine) bool { return o.knowsLossOf(h.m) }) {
			h.retire(heal.Corrupt) // no peer can reveal the rollback any more; see transport
		}
		if lead := s.leader(); lead != nil && slices.Contains(s.quorums.now, h.removed) {
			lead.node.Change(node.Removal(lead.node, h.removed, true))
		}
	}
}

func (s *healing) inject(h *host) {
	switch n := s.rng.IntN(200); {
	case n < 5 && h.m != nil:
		s.breakOne(h.m)
	case n == 5 || n == 6:
		s.split()
	case n == 7 && len(s.hosts) < 6 && len(s.history) > len(s.founders):
		s.addHost()
	case n == 8 && h.m != nil && !h.rolledBack && len(s.quorums.now) > 3 && slices.Contains(s.quorums.now, h.m.id) && s.canSpare(h):
		s.note("an operator removes %d", h.m.id)
		h.removed = h.m.id
	case n < 10:
	case n < 14 && s.canSpare(h):
		s.damage(h, s.rng.IntN(3))
	case n < 20 && h.removed != 0 && !slices.Contains(s.quorums.now, h.removed):
		h.retire(heal.Corrupt)
	case n < 30 && h.copy != nil && s.canSpare(h):
		s.rollBack(h)
	case n < 45 && h.m != nil && len(h.m.conf().GetVoters()) > 1: // a single voter needs no peer to lead
		h.copy = h.m.clone()
	}
}

func (s *healing) split() {
	s.side, s.oneWay = map[*host]bool{}, s.rng.IntN(2) == 0
	for _, h := range s.hosts {
		s.side[h] = s.rng.IntN(2) == 0
		s.note("partition: %s is on side %v", h.self.Name, s.side[h])
	}
	s.later(func() { s.side = nil })
}

func (s *healing) apart(from, to *host) bool {
	return s.side[from] != s.side[to] && (s.side[from] || !s.oneWay) || s.rng.Float64() < s.loss
}

// The kinds of damage.
const (
	wipeDirectory = iota
	wipeLog
	corruptLog
)

func (s *healing) damage(h *host, kind int) {
	switch {
	case kind == wipeDirectory:
		h.retire(heal.NoLog)
		h.store, h.aside = nil, false
	case kind == wipeLog:
		h.retire(heal.NoLog)
	case kind == corruptLog && h.m != nil:
		h.retire(heal.Corrupt)
	}
}

// rollBack restores the copy of a host's directory, if a peer knows that the copy is outdated.
func (s *healing) rollBack(h *host) {
	if slices.ContainsFunc(s.machines, func(o *machine) bool { return o != h.m && o.knowsLossOf(h.copy) }) {
		h.retire("the directory is rolled back")
		h.rolledBack, h.aside = true, false
		h.open(h.copy)
		h.copy = nil
	}
}

// clone returns a stopped machine with a copy of the log and the store.
func (m *machine) clone() *machine {
	log, err := m.log.Clone()
	if err != nil {
		m.world.t.Fatal(err)
	}
	store := worldStore{entries: slices.Clone(m.store.entries), synced: m.store.synced}
	return &machine{world: m.world, id: m.id, disk: m.disk, epoch: m.epoch, log: worldLog{log, m.world}, store: store}
}

// conf returns the configuration with which the machine would restart.
func (m *machine) conf() *raftpb.ConfState {
	_, conf, err := m.log.InitialState()
	if err != nil {
		m.world.t.Fatal(err)
	}
	return conf
}

// knowsLossOf reports whether the running process of m has learned that o was removed, or that o once had a
// committed entry which it now lacks.
func (m *machine) knowsLossOf(o *machine) bool {
	if m.node == nil || m.id == o.id {
		return false
	}
	for ack := range slices.Chunk(m.report.GetAcknowledged(), 3) {
		if index := ack[1]; ack[0] == o.id && index > 0 && index <= uint64(len(m.world.history)) {
			term, err := o.log.Term(index)
			return !errors.Is(err, raft.ErrCompacted) && term != m.world.history[index-1].GetTerm()
		}
	}
	return slices.Contains(m.refused, o.id)
}

// canSpare reports whether the faults stay in a minority if h loses its log. That must hold in the configuration
// of every voter, even if a promotion is in flight.
func (s *healing) canSpare(h *host) bool {
	intact := func(id uint64) bool {
		o := s.owner[id]
		return o != nil && o != h && o.m != nil && o.m.id == id && !o.rolledBack && o.removed == 0
	}
	for _, id := range s.quorums.now {
		if !intact(id) {
			continue
		}
		conf, margin := s.find(id).conf(), 0
		for _, id := range slices.Concat(conf.GetVoters(), conf.GetLearners()) {
			if voter := slices.Contains(conf.GetVoters(), id); voter && intact(id) {
				margin++
			} else if voter || !intact(id) && s.owner[id] != nil {
				margin--
			}
		}
		if margin <= 0 {
			return false
		}
	}
	return h.removed == 0 && slices.ContainsFunc(s.quorums.now, intact)
}

// transport models package transport: a stream connects two processes, begins with a report, and is refused if a
// log number differs from the listed one.
//
// It also holds the one assumption about rollbacks: a rolled-back member meets a peer that remembers the lost entries
// before it meets any other peer.
func (s *healing) transport(p packet) []packet {
	from, to := s.find(p.from), s.find(p.to)
	if to == nil || to.node == nil || from.node == nil {
		return nil
	}
	a, b := s.owner[p.from], s.owner[p.to]
	if a.rolledBack && slices.ContainsFunc(p.messages, func(m *raftpb.Message) bool {
		return m.GetType() == raftpb.MsgVote || m.GetType() == raftpb.MsgVoteResp || m.GetType() == raftpb.MsgAppResp
	}) {
		s.t.Fatalf("member %d takes part in Raft after a rollback", p.from)
	}
	if s.apart(a, b) || a.rolledBack && !to.knowsLossOf(from) || b.rolledBack && (!from.knowsLossOf(to) || slices.Contains(from.refused, p.to)) {
		return nil
	}
	stream, report, self, misdirected := [2]*node.Node{from.node, to.node}, from.report, from.self, from.listsOtherLog(to)
	if s.bug.hidesRollback && b.rolledBack {
		report, p.report = proto.CloneOf(report), nil
		report.Acknowledged = nil
	}
	p.accept = func() bool {
		switch {
		case to.node != stream[1] || misdirected:
			return false
		case to.listsOtherLog(from):
			stream[0].Expelled(errs.ErrLogLost)
			return false
		case !s.greeted[stream] && !slices.Contains(to.refused, p.from):
			greeting := proto.CloneOf(report)
			s.greeted[stream], greeting.Self = true, self
			to.node.Take(p.from, nil, greeting)
		}
		s.received[link{p.from, to.node}] = s.now
		return true
	}
	return []packet{p}
}

func (m *machine) listsOtherLog(o *machine) bool {
	listed := membership.List(m.status().Members).Find(o.id).GetLog()
	return listed != 0 && listed != o.disk
}

// expectHealed stops the faults. Every host that no operator has removed must become a voter with all acknowledged
// writes, and no other member may remain.
func (s *healing) expectHealed() {
	s.note("the faults stop")
	s.faulty, s.elected, s.slow, s.loss = false, nil, 0, 0
	for len(s.mends) > 0 {
		s.mend(true)
	}
	s.greetAll()
	s.days++
	acknowledged := len(s.history)
	want := slices.DeleteFunc(slices.Clone(s.hosts), func(h *host) bool { return h.removed != 0 })
	s.until("the cluster heals", 60*electionTicks, func() bool {
		s.step()
		return s.leader() != nil && !slices.ContainsFunc(want, func(h *host) bool {
			return h.m == nil || h.rolledBack || h.aside || !h.hasData() || len(h.m.store.entries) < acknowledged ||
				len(h.m.status().Members) != len(want) || !slices.Contains(s.quorums.now, h.m.id)
		})
	})
}

// loseMajority takes the logs of all hosts, or of all but one. If no disk keeps data, a backup exists.
func (s *healing) loseMajority() {
	kind, survivor := s.rng.IntN(2), s.rng.IntN(2*len(s.hosts))
	for i, h := range s.hosts {
		if h.removed = 0; i != survivor {
			s.damage(h, kind)
		}
	}
	s.backup = !slices.ContainsFunc(s.hosts, (*host).hasData)
	s.split()
	for range 8 * electionTicks {
		s.step()
		s.tick()
	}
}
