package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/test/workload"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// retryPause is the time between two attempts of the operator.
const retryPause = 200 * time.Millisecond

// operator changes the membership and destroys data, one action at a time. Except for its mistakes (mistakes.go), it does
// only what the manual allows. It relies on /readyz to know when the next member may go.
type operator struct {
	*world
	r *rand.Rand
	// spare holds the machines down that are no members, and the gateways that are not in use.
	spare map[*machine]func()
	// restarts has the restarts that an action has scheduled for later.
	restarts sync.WaitGroup
	// deadline is when all that the operator waits for must have happened.
	deadline time.Time
	// unnoticed is true after damage that a member may not notice before it is ready. It ends the round's actions.
	unnoticed bool

	load      *workload.Workload
	workloads int
}

// work runs random actions until ctx ends, or only the actions of the run's theme. An action that is impossible with the
// settings or the members returns at once.
func (o *operator) work(ctx context.Context) {
	actions := some(o.r,
		o.compact, o.defragment, o.add, o.add, o.remove, o.outdateList, o.scaleGateways,
		o.wipe, o.wipe, o.wipeRunning, o.mountLate, o.rollBackOne, o.damageFile, o.failReads, o.rollBackAll, o.loseMajority, o.restoreAll,
	)
	switch {
	case o.settings.Theme == rollbacks:
		actions = []func(){o.rollBackAll}
	case o.settings.Theme == outages:
		actions = []func(){o.loseMinority}
	case o.settings.Theme == mistakes:
		actions = some(o.r, o.mistakes()...)
	case o.settings.Extended:
		actions = append(actions, o.loseMinority, o.loseMajorityDuringRepair, pick(o.r, o.mistakes()...))
	}
	for o.unnoticed = false; !o.unnoticed && ctx.Err() == nil; {
		if o.r.IntN(3) > 0 {
			o.pause()
		} else if m := o.awaitMoment(ctx, o.r); m != nil {
			o.focus.Store(m)
		}
		pick(o.r, actions...)()
	}
}

func (o *operator) duration() time.Duration {
	return time.Duration(o.r.Int64N(int64(pick(o.r, 500*time.Millisecond, 5*time.Second))))
}

func (o *operator) pause() { time.Sleep(o.duration()) }

// until repeats try until it succeeds. At the deadline, the run fails.
func (o *operator) until(what string, try func(context.Context) error) {
	for ; ; time.Sleep(retryPause) {
		ctx, cancel := context.WithTimeout(context.Background(), callWithin)
		err := try(ctx)
		cancel()
		if err == nil {
			return
		}
		if time.Now().After(o.deadline) {
			o.fail("waited in vain for %s: %v%s", what, err, o.describe())
		}
	}
}

// waitReady waits until each of the members has been ready.
func (o *operator) waitReady(members []*machine) {
	for _, m := range members {
		o.until("a ready member", func(ctx context.Context) error { return o.ready(ctx, m) })
	}
}

// waitIntact waits until the operator's members are ready, and are all the voters of one history.
func (o *operator) waitIntact() {
	members := o.currentMembers()
	o.waitReady(members)
	o.until("one history", func(ctx context.Context) error {
		var first *consensuspb.Status
		for _, m := range members {
			st, err := o.status(ctx, m)
			if first == nil {
				first = st
			}
			switch {
			case err != nil:
				return fmt.Errorf("%s: %w", m, err)
			case !votes(st) || len(st.Members) != len(members) || logid.HistoryOf(st) != logid.HistoryOf(first):
				return fmt.Errorf("%s has other members or another history", m)
			}
		}
		limit := o.settings.Bounds.Leaderships
		if limit > 0 && len(first.GetLineage().GetFirsts()) == limit {
			o.journal.count("a lineage is full")
		}
		return nil
	})
}

func without(machines []*machine, m *machine) []*machine {
	return slices.DeleteFunc(slices.Clone(machines), func(other *machine) bool { return other == m })
}

func (o *operator) compact() {
	ctx, cancel := context.WithTimeout(context.Background(), callWithin)
	defer cancel()
	revision, err := o.load.Compact(ctx)
	o.journal.say("compaction at %d: %v", revision, err)
}

func (o *operator) defragment() {
	ctx, cancel := context.WithTimeout(context.Background(), callWithin)
	defer cancel()
	m := pick(o.r, o.currentMembers()...)
	_, err := o.client.Defragment(ctx, m.clientAddress())
	o.journal.say("%s: defragmentation: %v", m, err)
}

// scaleGateways changes the number of separate gateways. It stops the surplus ones as SIGTERM does.
func (o *operator) scaleGateways() { o.useGateways(o.r.IntN(len(o.gateways) + 1)) }

// useGateways lets the first n separate gateways run, and stops the others.
func (o *operator) useGateways(n int) {
	for i, g := range o.gateways {
		switch release := o.spare[g]; {
		case i < n && release != nil:
			o.journal.say("%s: is added", g)
			release()
			delete(o.spare, g)
		case i >= n && release == nil:
			o.journal.say("%s: is removed", g)
			o.spare[g] = g.hold()
			g.stop()
		}
	}
}

// outdateList gives the next starts of a member a list that lacks members, and flags that forbid a new cluster. After
// outdatedLasts, a member that has started with this list is restarted with the current one.
func (o *operator) outdateList() {
	const outdatedLasts = 15 * time.Second
	if !o.settings.SelfHeal {
		return
	}
	members := o.shuffled()
	m, listed := members[0], members[:1+o.r.IntN(min(2, len(members)))]
	o.journal.say("%s: lists only %v", m, listed)
	m.configure(listed, true)
	o.restarts.Go(func() {
		time.Sleep(outdatedLasts)
		o.journal.say("%s: gets the current list", m)
		m.configure(nil, false)
		if p := m.running(); p != nil && p.existing {
			m.stop()
		}
	})
}

// row returns the entry of a machine in the member list, or nil.
func (o *operator) row(ctx context.Context, m *machine) (*etcdserverpb.Member, error) {
	list, err := o.client.MemberList(ctx)
	if err != nil {
		return nil, err
	}
	for _, row := range list.Members {
		if slices.Contains(row.PeerURLs, "http://"+m.peerAddress()) {
			return row, nil
		}
	}
	return nil, nil
}

// spareMachine returns a machine that can become a member, or nil.
func (o *operator) spareMachine() *machine {
	for _, m := range o.machines {
		if o.spare[m] != nil {
			return m
		}
	}
	return nil
}

// add starts a new member, if there is a machine for it.
func (o *operator) add() {
	m := o.spareMachine()
	if m != nil {
		o.waitReady(o.currentMembers())
		o.join(m, !o.settings.SelfHeal)
	}
}

// join starts a spare machine as a member. With announce, the operator adds it through etcd's API first.
func (o *operator) join(m *machine, announce bool) {
	members := o.currentMembers()
	o.journal.say("%s: becomes a member", m)
	if announce {
		o.until("a new member", func(ctx context.Context) error {
			row, err := o.row(ctx, m)
			if row == nil && err == nil {
				_, err = o.client.MemberAdd(ctx, []string{"http://" + m.peerAddress()})
			}
			return err
		})
	}
	o.members.Store(new(append(slices.Clip(members), m)))
	m.configure(nil, announce)
	o.focus.Store(m)
	o.spare[m]()
	delete(o.spare, m)
}

// remove removes a random member, unless it is the last one.
func (o *operator) remove() {
	members := o.currentMembers()
	if len(members) > 1 {
		o.removeMember(pick(o.r, members...))
	}
}

// removeMember removes a member from an intact cluster.
func (o *operator) removeMember(m *machine) {
	o.waitIntact()
	o.expel(m)
}

// expel removes a member through etcd's API. After a pause, it stops the member and empties its directory.
func (o *operator) expel(m *machine) {
	o.journal.say("%s: is removed", m)
	o.until("the removal of a member", func(ctx context.Context) error {
		row, err := o.row(ctx, m)
		if row != nil {
			_, err = o.client.MemberRemove(ctx, row.ID)
			err = errors.Join(errors.New("the member is still listed"), err)
		}
		return err
	})
	o.members.Store(new(without(o.currentMembers(), m)))
	o.pause()
	o.spare[m] = m.daemons.holdDown()
	m.holders("").takeVolumes().discard()
}
