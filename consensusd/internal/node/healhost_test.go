package node_test

import (
	"errors"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/heal"
	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/consensusd/internal/memlog"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

const repairsPerDay = 2

// host is a member with self-healing. Each of its logs is another machine of the world. The host models the loop
// of consensusd/recovery.go, and leaves all decisions to heal.Decide and to the leader's admission plan.
type host struct {
	s    *healing
	self *consensuspb.Member
	m    *machine // nil without a usable log
	// fault and store describe the directory while m is nil.
	fault heal.Fault
	store []*raftpb.Entry
	aside bool     // the directory holds a replaced log
	copy  *machine // an earlier state of the directory
	// rolledBack is true if m has lost entries, and has not detected that yet.
	rolledBack bool

	next     func() // the next step of the recovery, which a crash forgets
	due      int    // the tick of that step
	started  int    // the tick at which the process starts or has started
	inquiry  *consensuspb.InquireResponse
	admitted bool

	removed uint64      // the member ID that an operator removes
	repairs []time.Time // when the host was admitted in place of a voter
}

func (m *machine) status() *consensuspb.Status { st, _ := m.node.Observe(); return st }

// open starts a machine on a new or restored log.
func (h *host) open(m *machine) {
	h.m, h.s.owner[m.id] = m, h
	h.s.machines = slices.Insert(h.s.machines, 0, m) // find returns the newest log of an ID
	m.start(nil)
}

// retire ends the use of the log, and restarts the process.
func (h *host) retire(fault heal.Fault) {
	h.s.note("%s: %s", h.self.Name, fault)
	if m := h.m; m != nil {
		m.node, m.retired, m.paused, h.store = nil, true, false, m.store.entries
	}
	h.m, h.fault, h.rolledBack = nil, fault, false
	h.restart()
}

func (h *host) restart() {
	h.next, h.inquiry, h.started = nil, &consensuspb.InquireResponse{}, h.s.now+h.s.rng.IntN(electionTicks)
	h.due, h.admitted = h.started, false
}

// then schedules the next step. Some steps are so late that the evidence is several elections old.
func (h *host) then(step func()) {
	h.next, h.due = step, h.s.now+h.s.rng.IntN(2)
	if h.s.faulty && h.s.rng.IntN(20) == 0 {
		h.due += h.s.rng.IntN(5 * electionTicks)
	}
}

func (h *host) tick() {
	switch s := h.s; {
	case h.m != nil && h.m.node != nil:
		h.watch()
	case h.m != nil || s.now < h.due:
	case s.faulty && s.rng.IntN(15) == 0:
		h.restart()
	case h.next != nil:
		step := h.next
		h.next = nil
		step()
	default:
		e := &heal.Evidence{Fault: h.fault, Self: h.self, Cluster: 1, Backup: s.backup, Listened: s.now-h.started >= 2*electionTicks}
		e.Admitted = h.admitted
		if s.rng.IntN(8) != 0 {
			e.Store = &consensuspb.DeliverStart{After: &logpb.LogID{Epoch: 1, Index: uint64(len(h.store))}}
		}
		h.ask(e, s.hosts, slices.ContainsFunc(s.hosts, (*host).hasData))
	}
}

// watch retires a log that the node has given up, and removes the replaced log of a member that has caught up.
func (h *host) watch() {
	s, m := h.s, h.m
	st := m.status()
	row := membership.List(st.Members).Find(m.id)
	switch err := m.node.Ended(); {
	case errors.Is(err, errs.ErrMemberRemoved):
		h.retire(heal.Removed)
	case err != nil:
		if !h.rolledBack && !slices.ContainsFunc(s.machines, func(o *machine) bool { return o != m && o.id == m.id }) {
			s.t.Fatalf("member %d gives up an intact log: %v", m.id, err)
		}
		h.retire(heal.Lost)
	case h.aside && row != nil && (s.bug.removesEarly || !row.PendingVoter && st.Leader != 0 && uint64(m.store.synced) >= st.MembersIndex):
		if h.aside = false; m.store.synced < len(h.store) || m.store.ready == 0 {
			s.t.Fatalf("member %d removes its old files before the replacement is active", m.id)
		}
	}
}

// hasData reports whether the host's store holds an entry that a leader has committed.
func (h *host) hasData() bool {
	if h.m != nil {
		return len(h.m.store.entries) > len(h.s.founders)
	}
	return len(h.store) > len(h.s.founders)
}

func (h *host) reaches(o *host) bool {
	return !h.s.apart(h, o) && !h.s.apart(o, h) && (o.m == nil && h.s.now >= o.started || o.m != nil && o.m.up())
}

// ask collects the responses of peers at different times. hadData is true if a disk had data before the first one.
func (h *host) ask(e *heal.Evidence, peers []*host, hadData bool) {
	for i, o := range peers {
		p := heal.Peer{Member: o.self}
		switch {
		case o == h:
			continue
		case !h.reaches(o):
			p.Err = errs.ErrStopped
		case o.m == nil:
			p.Inquiry = o.inquiry
		default:
			p.Status = proto.CloneOf(o.m.status())
			p.Status.SelfHeal, p.Status.Last = true, p.Status.MembersIndex
		}
		if e.Peers = append(e.Peers, p); h.s.rng.IntN(4) == 0 {
			h.then(func() { h.ask(e, peers[i+1:], hadData) })
			return
		}
	}
	if h.s.bug.evidence != nil {
		h.s.bug.evidence(e)
	}
	h.inquiry = &consensuspb.InquireResponse{Content: e.Content(), ClusterId: e.Cluster}
	h.then(func() { h.act(e, heal.Decide(e), hadData) })
}

func (h *host) act(e *heal.Evidence, d heal.Decision, hadData bool) {
	switch s := h.s; d.Action {
	case heal.Exit:
		h.restart() // by a supervisor
	case heal.Form, heal.Restore:
		switch {
		case hadData:
			s.t.Fatalf("%s begins a second history while a disk has data", h.self.Name)
		case d.Action == heal.Form && s.backup:
			s.t.Fatalf("%s forms an empty cluster beside a backup", h.self.Name)
		case d.Action == heal.Form:
			h.create(h.self, membership.State{})
		case s.restorer != nil && s.restorer != h:
			s.t.Fatalf("%s and %s both restore the backup", h.self.Name, s.restorer.self.Name)
		default:
			s.restorer = h
		}
	case heal.Request:
		if o := s.owner[d.Leader.Status.MemberId]; o.m != nil && h.reaches(o) {
			h.request(o.m.node, &consensuspb.AdmitRequest{
				Member: h.self, History: d.Leader.Status.History, ReplaceOnly: d.ReplaceOnly, RepairsPerDay: repairsPerDay + s.bug.extraRepairs,
			})
		}
	case heal.Join:
		h.aside, h.fault = h.aside || h.fault != heal.NoLog, heal.Lost // the first step of bootstrap.Replace
		h.then(func() { h.create(d.Row, membership.StateOf(d.Leader.Status)) })
	}
}

// create gives the host a new log for a row.
func (h *host) create(row *consensuspb.Member, state membership.State) {
	s := h.s
	s.note("%s creates a log as %d", h.self.Name, row.Id)
	if old := s.find(row.Id); old != nil && !row.Learner && len(old.store.entries) > len(s.founders) {
		s.t.Fatalf("member %d has lost its log, and is a voter under its old ID", row.Id)
	}
	if n := len(row.Replaced); n > 0 && !slices.Contains(h.repairs, time.Unix(row.Replaced[n-1], 0)) {
		h.repairs = append(h.repairs, time.Unix(row.Replaced[n-1], 0))
	}
	if n := len(h.repairs) - 1; n >= repairsPerDay && h.repairs[n].Sub(h.repairs[n-repairsPerDay]) < 24*time.Hour {
		s.t.Fatalf("%s exceeds the daily limit of repairs", h.self.Name)
	}
	s.nextID++
	m := &machine{world: s.world, id: row.Id, disk: s.nextID, epoch: 1, log: worldLog{memlog.New(), s.world}}
	m.store.entries, m.store.synced = slices.Clone(h.store), len(h.store)
	if err := m.log.SaveMeta(node.Meta{State: state}); err != nil {
		s.t.Fatal(err)
	}
	h.open(m)
}

// request queues the steps of Node.Admit at the leader. The second step may be missing, as after a timeout.
func (h *host) request(lead *node.Node, r *consensuspb.AdmitRequest) {
	s := h.s
	s.nextID++
	plan := node.Admission(lead, r, s.nextID, time.Unix(int64(s.now), 0).Add(time.Duration(s.days)*24*time.Hour))
	for range 1 + s.rng.IntN(2) {
		lead.Change(func() (*raftpb.ConfChange, error) {
			st, _ := lead.Observe()
			heard := maps.Clone(lead.Heard())
			for _, m := range st.Members {
				if s.bug.heard != nil {
					s.bug.heard(lead.Heard(), m, m.Name == h.self.Name)
				}
			}
			cc, err := plan()
			h.admitted = h.admitted || cc == nil && err == nil && h.m == nil
			clear(lead.Heard())
			maps.Copy(lead.Heard(), heard)
			if cc != nil {
				s.note("%d proposes %v of %d for %s", st.MemberId, cc.GetType(), cc.GetNodeId(), h.self.Name)
				h.checkAdmission(lead, cc)
			}
			return cc, err
		})
	}
}

// checkAdmission compares a change that the leader proposes with the packets that the leader has received.
func (h *host) checkAdmission(lead *node.Node, cc *raftpb.ConfChange) {
	s := h.s
	st, _ := lead.Observe()
	if slices.Contains(st.Removed, h.removed) {
		s.t.Fatalf("%s returns although an operator has removed it", h.self.Name)
	}
	if _, old := membership.List(st.Members).Match(h.self); len(old) == 0 {
		return
	}
	margin := 0
	for _, m := range st.Members {
		at, ok := s.received[link{m.Id, lead}]
		switch responds := m.Id == st.MemberId || ok && s.now-at <= electionTicks; {
		case responds && m.Name == h.self.Name:
			s.t.Fatalf("member %d is replaced although it responds", m.Id)
		case responds && m.PendingVoter && len(m.Replaced) > 0 && cc.GetType() == raftpb.ConfChangeAddLearnerNode:
			s.t.Fatalf("%s and %s are repaired at once", h.self.Name, m.Name)
		case m.Learner:
		case responds:
			margin++
		default:
			margin--
		}
	}
	if margin <= 0 {
		s.t.Fatalf("%s is replaced without a healthy quorum", h.self.Name)
	}
}
