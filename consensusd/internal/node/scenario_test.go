package node_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// TestScenarios plays testdata/scenarios: each rule of elections and membership as a
// story, with what every member thinks at its end. Run with -rewrite to write down
// what happens now, and read what changed.
//
//	cluster members=N [election=N] [short-log]   a new cluster, led and listed
//	tick [n=N]                      time passes, in heartbeats
//	slow n=N                        messages travel for so long
//	crash|start|pause|resume|stall|unstall|stop m=ID
//	cut m=ID [in|out]               nothing reaches it, leaves it, or both
//	heal                            ends every cut
//	propose m=ID [n=N] [term=N]     entries, at a member that should lead, by a stream of a term
//	read m=ID [later]               asks for a read index
//	add id=ID [learner] [later]     as an operator does
//	add id=ID past                  a change that the leader has not queued
//	join id=ID                      starts an added member
//	remove|promote id=ID [later]
//	answers                         of all that was asked to be answered later
//	move id=ID                      makes it the leader
//	alone m=ID                      makes a cluster of one of a member that is down
//	fills on|off                    whether stores can be filled by others
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/scenarios", func(t *testing.T, path string) {
		s := &scenario{t: t}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			return s.run(d)
		})
	})
}

type scenario struct {
	t     *testing.T
	w     *world
	state membership.State                      // as last told to an operator
	later []func() (text string, answered bool) // see "answers"
}

func (s *scenario) run(d *datadriven.TestData) string {
	if d.Cmd == "cluster" {
		members, election := 0, electionTicks
		d.ScanArgs(s.t, "members", &members)
		d.MaybeScanArgs(s.t, "election", &election)
		s.w = newWorld(s.t, 1, members, func(c *node.Config) {
			c.ElectionTicks = election
			if d.HasArg("short-log") {
				shortLog(c)
			}
		})
		s.w.listed()
		return s.show("")
	}
	n := 1
	d.MaybeScanArgs(s.t, "n", &n)
	var m *machine
	var id uint64
	if d.HasArg("m") {
		d.ScanArgs(s.t, "m", &id)
		m = s.w.find(id)
	} else if d.HasArg("id") {
		d.ScanArgs(s.t, "id", &id)
	}
	return s.show(s.do(d, m, id, n))
}

// do is one line of a story; it returns what is to be said beside the members.
func (s *scenario) do(d *datadriven.TestData, m *machine, id uint64, n int) string {
	switch d.Cmd {
	case "tick":
		for range n {
			s.w.tick()
		}
	case "crash":
		m.crash()
	case "start":
		m.start(nil)
		s.w.settle()
	case "pause", "resume":
		m.paused = d.Cmd == "pause"
		s.w.settle()
	case "stall":
		m.stalled = true
		m.node.Stall()
	case "unstall":
		m.stalled = false
		m.node.Unstall()
		s.w.settle()
	case "stop":
		m.node.HandOver()
		s.w.until("the orderly end", 2*electionTicks, m.node.Done)
		m.crash()
	case "cut":
		in, out := !d.HasArg("out"), !d.HasArg("in")
		old := s.w.cut
		s.w.cut = func(from, to uint64) bool { return in && to == id || out && from == id || old != nil && old(from, to) }
	case "heal":
		s.w.cut = nil
		s.w.greetAll()
		s.w.settle()
	case "fills":
		s.w.noFills = d.HasArg("off")
	case "slow":
		s.w.delay = func() int { return n }
	case "propose":
		term := m.term()
		d.MaybeScanArgs(s.t, "term", &term)
		for i := range n {
			if err := m.node.OfferIn(term, fmt.Appendf(make([]byte, 0, 1000), "%d", i)[:1000:1000]); err != nil {
				return errs.Text(err)
			}
			s.w.settle()
		}
	case "read":
		return s.answer(d, "read at "+fmt.Sprint(id), s.read(m))
	case "answers":
		var b strings.Builder
		s.later = slices.DeleteFunc(s.later, func(answer func() (string, bool)) bool {
			text, ok := answer()
			fmt.Fprintln(&b, text)
			return ok
		})
		return strings.TrimSpace(b.String())
	case "move":
		if err := s.w.waitLeader().node.Move(id); err != nil {
			return errs.Text(err)
		}
		s.w.settle()
	case "alone":
		identity, meta, err := node.Alone(m.log, membership.Identity{Cluster: 1, Member: m.id, Epoch: m.epoch})
		if err != nil {
			return err.Error()
		}
		m.epoch = identity.Epoch
		s.w.quorums = quorums{now: []uint64{id}}
		s.w.history = s.w.history[:min(len(s.w.history), int(meta.Applied))]
		if err := m.log.SaveMeta(meta); err != nil {
			s.t.Fatal(err)
		}
	case "add", "remove", "promote":
		if d.HasArg("past") {
			s.w.waitLeader().node.ChangePast(row(id))
			return ""
		}
		return s.answer(d, fmt.Sprintf("%s %d", d.Cmd, id), s.change(d, id))
	case "join":
		s.w.add(id).join(s.state)
		s.w.settle()
	default:
		d.Fatalf(s.t, "unknown command")
	}
	return ""
}

// answer passes time until poll says something, unless the line has "later".
func (s *scenario) answer(d *datadriven.TestData, what string, poll func() (string, bool)) string {
	if d.HasArg("later") {
		s.later = append(s.later, func() (string, bool) {
			text, ok := poll()
			if !ok {
				text = "no answer yet"
			} else if text == "" {
				text = "done"
			}
			return what + ": " + text, ok
		})
		s.w.settle()
		return ""
	}
	for n := range 3 * electionTicks {
		s.w.settle()
		if text, ok := poll(); ok && n > 0 && text != "" {
			return fmt.Sprintf("after %d ticks: %s", n, text)
		} else if ok {
			return text
		}
		s.w.tick()
	}
	return "no answer"
}

func (s *scenario) read(m *machine) func() (string, bool) {
	answer := m.node.AskRead()
	return func() (string, bool) {
		point, err, ok := answer()
		if err != nil {
			return errs.Text(err), ok
		}
		return fmt.Sprintf("index %d", point.Index), ok
	}
}

func (s *scenario) change(d *datadriven.TestData, id uint64) func() (string, bool) {
	lead := s.w.waitLeader()
	plan := node.Removal(lead.node, id, false)
	switch d.Cmd {
	case "add":
		r := row(id)
		r.Learner = d.HasArg("learner")
		plan = node.Addition(lead.node, r)
	case "promote":
		plan = node.Promotion(lead.node, id, false)
	}
	answer := lead.node.Change(plan)
	return func() (string, bool) {
		state, err, ok := answer()
		if err != nil {
			return errs.Text(err), ok
		}
		if ok {
			s.state = state
		}
		return "", ok
	}
}

// show is what each member thinks, below what is to be said.
func (s *scenario) show(said string) string {
	var b strings.Builder
	if said != "" {
		fmt.Fprintln(&b, said)
	}
	for _, m := range s.w.machines {
		fmt.Fprintf(&b, "%d: %s\n", m.id, m.think())
	}
	return b.String()
}

func (m *machine) think() string {
	if m.node == nil {
		return "down"
	}
	if err := m.node.Ended(); err != nil {
		m.crash()
		return "ends: " + errs.Text(err)
	}
	st, _ := m.node.Observe()
	text := strings.ToLower(st.Role.String())
	if st.Role != consensuspb.Status_LEADER {
		text += fmt.Sprintf(" of %d", st.Leader)
	}
	text += fmt.Sprintf(", term %d, store at %d, members", st.Term, len(m.store.entries))
	for _, row := range st.Members {
		text += fmt.Sprintf(" %d", row.Id)
		switch {
		case row.PendingVoter && st.Waits[row.Id] != "":
			text += "(pending: " + st.Waits[row.Id] + ")"
		case row.PendingVoter:
			text += "(pending)"
		case row.Learner:
			text += "(learner)"
		}
	}
	if m.store.awaited > 0 {
		text += ", a snapshot waits for its store"
	}
	if m.store.fills > 0 {
		text += fmt.Sprintf(", store filled %d times", m.store.fills)
	}
	if m.epoch > 1 {
		text += fmt.Sprintf(", epoch %d", m.epoch)
	}
	return text
}
