package simulation

import (
	"context"
	"errors"
	"slices"
	"time"
)

// The actions in this file are mistakes after which a member restarts, and must not take part.

// soundMembers returns the members of an intact cluster in a random order. It returns nil if the cluster cannot spare a member.
func (o *operator) soundMembers() []*machine {
	members := o.shuffled()
	if len(members) < 3 || slices.ContainsFunc(members, func(m *machine) bool { return m.corrupted != 0 }) {
		return nil
	}
	o.waitIntact()
	return members
}

// restartExposed rolls back one member of a bare quorum. Once its peers have made it exit, they stop, and the members that
// lack the latest writes return. The monitors notice if the supervisor's next start lets the member vote with those. The
// correction is to put the right volume back.
func (o *operator) restartExposed() {
	if o.settings.SelfHeal {
		return
	}
	members := o.soundMembers()
	if members == nil {
		return
	}
	m, quorum, behind := members[0], members[:len(members)/2+1], members[len(members)/2+1:]
	o.begin(m, "a member of a bare quorum is rolled back")
	snapshots := m.holders("").snapshot()
	releaseBehind := daemonsOf(behind).holdDown()
	defer releaseBehind()
	o.outrunLogs()
	o.waitAgreed(quorum)
	defer m.mixUp()()
	release := m.holders("").holdDown()
	right := m.holders("").takeVolumes()
	snapshots.restore()
	m.exposed.Store(false)
	release()
	time.Sleep(mistakeLasts)
	o.deadline = time.Now().Add(faultsLast + serviceWithin)
	o.until("the rolled-back member to exit or catch up", func(ctx context.Context) error {
		if m.exposed.Load() {
			return nil
		}
		return o.ready(ctx, m) // other faults have made its peers forget
	})
	if m.exposed.Load() {
		o.journal.count("an exposed member restarts without its witnesses")
		o.journal.say("%v stop, and %v return", quorum[1:], behind)
		release = daemonsOf(quorum[1:]).holdDown()
		releaseBehind()
		time.Sleep(mistakeLasts)
		o.journal.say("%s: gets its volume back", m)
		right.restore()
		release()
	} else {
		right.discard()
		releaseBehind()
	}
	o.deadline = time.Now().Add(faultsLast + serviceWithin)
	o.waitIntact()
}

// restartWithoutStore restarts a separate consensusd while its store is down. The member must not reach its peers, because
// only the store could show that its log was rolled back. If the store stays down, the member must take part in the end.
func (o *operator) restartWithoutStore() {
	const storeWaitMax = 30 * time.Second // that of consensusd
	if !o.settings.Split {
		return
	}
	members := o.soundMembers()
	if members == nil {
		return
	}
	m := members[0]
	o.begin(m, "a consensusd restarts while its store is down")
	release := m.holders("store").holdDown()
	m.kill()
	hasLeader := func(ctx context.Context) error {
		st, err := o.status(ctx, m)
		if err != nil {
			return err
		}
		// A member names a leader only after it has delivered an entry of that term. If the leader has truncated its log
		// meanwhile, the member instead holds the leader's snapshot, which waits for the store.
		holdsSnapshot := st.First > st.Last+1
		if st.Leader == 0 && !holdsSnapshot {
			return errors.New("the member knows no leader")
		}
		return nil
	}
	time.Sleep(pick(o.r, o.gap(), storeWaitMax-2*callWithin))
	ctx, cancel := context.WithTimeout(context.Background(), callWithin)
	defer cancel()
	if hasLeader(ctx) == nil && !m.explains(brokenLog|failedChange) {
		o.fail("%s has a leader, although its store has been down since its start", m)
	}
	if o.r.IntN(2) == 0 {
		o.deadline = time.Now().Add(faultsLast + serviceWithin)
		o.until("a leader at a member whose store stays down", hasLeader)
	}
	release()
	o.deadline = time.Now().Add(faultsLast + serviceWithin)
	o.waitIntact()
}

// closePeerPort restarts a compact member while no other machine can connect to it. It must fail the read of
// "etcdctl endpoint health", unless it heals itself.
func (o *operator) closePeerPort() {
	if o.settings.Split {
		return
	}
	members := o.soundMembers()
	if members == nil {
		return
	}
	m := members[0]
	o.begin(m, "a member restarts with a closed peer port")
	n := &nemesis{o.world, o.r}
	open := n.cut("connections to it are blocked", m, func(r route) bool { return r.opener != m.name && m.isOn(r) })
	m.kill()
	time.Sleep(mistakeLasts)
	client := o.newClient(m)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), callWithin)
	defer cancel()
	_, err := client.Get(ctx, canary)
	if err == nil && !m.explains(brokenLog|failedChange) {
		o.fail("%s serves a linearizable read, although no peer has reached it since its start", m)
	}
	open()
	o.waitIntact()
}
