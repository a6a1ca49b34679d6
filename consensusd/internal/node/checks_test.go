package node_test

import (
	"bytes"
	"errors"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/consensusd/internal/memlog"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
)

// check verifies the first two of the invariants that hold in a world at every moment:
//
//  1. A term has at most one leader. That leader is elected once, by a quorum of voters.
//  2. The leader has every entry that was delivered before; see checkLeader.
//  3. Two logs that have an entry with the same index and term are equal up to that entry; see entries.
//  4. A delivered entry never changes, and was on the disks of a quorum of voters; see history.
func (w *world) check() {
	for _, m := range w.machines {
		if m.node == nil || m.node.Elected() == 0 {
			continue
		}
		term := m.node.Elected()
		e, known := w.leaders[term]
		switch {
		case !known:
			e = &election{member: m.id, node: m.node}
			w.leaders[term] = e
		case e.member != m.id:
			w.t.Fatalf("term %d is led by %d and by %d", term, e.member, m.id)
		case e.node != m.node:
			w.t.Fatalf("member %d was elected twice in term %d", m.id, term)
		}
		if !e.established && m.node.Leadership() != nil {
			e.established = true
			w.checkLeader(m, term)
		}
		if !known && w.elected != nil {
			w.elected(m)
		}
	}
}

// election is the winner of a term.
type election struct {
	member      uint64
	node        *node.Node // differs after a restart of the member
	established bool       // the leader has delivered an entry of the term
}

// checkLeader looks at a new one.
func (w *world) checkLeader(m *machine, term uint64) {
	if len(w.history) == 0 {
		return
	}
	e := w.history[len(w.history)-1]
	if e.GetTerm() > term {
		return // it comes late: another one leads, perhaps of other members
	}
	if got, err := m.log.Term(e.GetIndex()); !errors.Is(err, raft.ErrCompacted) && (err != nil || got != e.GetTerm()) {
		w.t.Fatalf("member %d leads term %d without entry %d of term %d, which was delivered: it has term %d, %v",
			m.id, term, e.GetIndex(), e.GetTerm(), got, err)
	}
	if !w.hasQuorum(func(voter *machine) bool {
		hs, _, err := voter.log.InitialState()
		if err != nil {
			w.t.Fatal(err)
		}
		return hs.GetTerm() > term || hs.GetTerm() == term && hs.GetVote() == m.id // it may vote again since
	}) {
		w.t.Fatalf("member %d leads term %d without the votes of a quorum of %v or %v", m.id, term, w.quorums.now, w.quorums.before)
	}
}

// hasQuorum reports whether a condition holds for a majority of the current or the previous voters. Every log
// that a voter has ever had counts.
func (w *world) hasQuorum(holds func(*machine) bool) bool {
	for _, voters := range [][]uint64{w.quorums.now, w.quorums.before} {
		count := 0
		for _, id := range voters {
			if slices.ContainsFunc(w.machines, func(m *machine) bool { return m.id == id && holds(m) }) {
				count++
			}
		}
		if count > len(voters)/2 || len(voters) == 0 {
			return true
		}
	}
	return false
}

// entryID names an entry: a term has one leader, and that writes an index once.
type entryID struct{ index, term uint64 }

// entries is everything that any log ever had, with the term of the entry before. That
// two logs are the same up to a common entry follows from one step to the next.
type entries map[entryID]written

type written struct {
	before uint64
	data   []byte
}

// worldLog is a machine's log, which has the world know what is written to it.
type worldLog struct {
	*memlog.Log
	world *world
}

// Append implements node.Storage.
func (l worldLog) Append(hs *raftpb.HardState, added []*raftpb.Entry, snap *raftpb.Snapshot) error {
	if err := l.Log.Append(hs, added, snap); err != nil || len(added) == 0 {
		return err
	}
	before, err := l.Term(added[0].GetIndex() - 1)
	if err != nil {
		return err
	}
	for _, e := range added {
		l.world.entries.add(l.world, e, before)
		before = e.GetTerm()
	}
	return nil
}

func (all entries) add(w *world, e *raftpb.Entry, before uint64) {
	id := entryID{e.GetIndex(), e.GetTerm()}
	old, ok := all[id]
	if !ok {
		all[id] = written{before, e.Data}
		return
	}
	if old.before != before || !bytes.Equal(old.data, e.Data) {
		w.t.Fatalf("entry %d of term %d is %.20q after term %d in one log, and %.20q after term %d in another",
			id.index, id.term, old.data, old.before, e.Data, before)
	}
}
