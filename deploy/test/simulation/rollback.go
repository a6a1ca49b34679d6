package simulation

import (
	"context"
	"maps"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// gapMax limits a pause between two snapshots, and the delay of a daemon that starts late.
	gapMax = 15 * time.Second
	// electionsMax limits the leadership transfers between two snapshots.
	electionsMax = 6
	// lateMax limits the time for which a late member waits for the others.
	lateMax = 30 * time.Second
)

// rollBackAll restores the volumes from snapshots of different moments. Some members keep their present volume, and
// some return late. No write that is acknowledged after the rollback may be lost, if the lineages reach the oldest snapshot.
func (o *operator) rollBackAll() {
	if !o.settings.SelfHeal {
		return
	}
	o.waitIntact()
	byAge := o.shuffled()
	oldestTerm := o.latestTerm()
	snapshots, changed := o.takeSnapshots(byAge)
	limit := uint64(o.settings.Bounds.Leaderships)
	beyondLineage := limit > 0 && o.latestTerm() >= oldestTerm+limit
	removed := o.spare[changed]
	if removed != nil { // the removed member returns with its snapshot
		o.members.Store(new(append(slices.Clip(o.currentMembers()), changed)))
		delete(o.spare, changed)
	}
	members := o.shuffled()
	o.journal.say("all snapshots are restored, and the members start in the order %v", members)
	spared := o.chooseSpared(members, snapshots)
	starts := o.stopAll(members, spared...)
	o.served.Load().beyondLineage.Store(beyondLineage)
	if removed != nil {
		removed()
	}
	o.rolledBack.Store(true)
	snapshots.restore()
	if o.settings.Extended {
		o.delayMinority(byAge)
	}
	if o.settings.Split {
		o.delayDaemons(members)
	}
	o.resume(starts, spared...)
	if changed != nil {
		o.readmit(changed)
	}
	o.waitIntact()
}

// latestTerm returns the highest term that a member has led with its present log.
func (w *world) latestTerm() (term uint64) {
	for _, m := range w.currentMembers() {
		term = max(term, m.led.Load())
	}
	return term
}

// takeSnapshots copies the volumes of the first members in their order, and often of a bare quorum. It may add or
// remove one member in between, and returns that member. After two such changes, the old and the new members could have
// disjoint quorums.
func (o *operator) takeSnapshots(members []*machine) (snapshots volumes, changed *machine) {
	snapshots = volumes{}
	quorum := len(members)/2 + 1
	count := pick(o.r, quorum, quorum, len(members), 1+o.r.IntN(len(members)))
	for i, m := range members[:count] {
		o.journal.say("%s: snapshot", m)
		maps.Copy(snapshots, m.holders("").snapshot())
		o.deadline = time.Now().Add(faultsLast + serviceWithin)
		if o.settings.Extended && changed == nil && o.r.IntN(8) == 0 {
			changed = o.changeMembers(m)
		}
		if o.settings.Extended && (i == count-1 || o.r.IntN(3) > 0) {
			o.holdElections()
			o.outrunLogs()
		}
		time.Sleep(o.gap())
	}
	return snapshots, changed
}

// gap returns a time that is often longer than the timeouts of the daemons.
func (o *operator) gap() time.Duration {
	return time.Duration(o.r.Int64N(int64(pick(o.r, time.Second, gapMax))))
}

// changeMembers adds a member or removes the given one. It returns the affected machine, or nil if nothing has changed.
func (o *operator) changeMembers(m *machine) *machine {
	before := len(o.currentMembers())
	o.add()
	switch {
	case len(o.currentMembers()) > before:
		return o.currentMembers()[before]
	case before > 1:
		o.removeMember(m)
		return m
	}
	return nil
}

// holdElections raises the term by a random number of leadership transfers.
func (o *operator) holdElections() {
	for range pick(o.r, 0, 0, 1, electionsMax, electionsMax) {
		o.transfer(context.Background(), pick(o.r, o.currentMembers()...))
	}
}

// outrunLogs usually writes more entries than a short log keeps, and waits until the members can have truncated them.
func (o *operator) outrunLogs() {
	const writes = 60
	if o.r.IntN(4) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopWithin)
	defer cancel()
	for range writes {
		_, _ = o.client.Put(ctx, "filler", "") // other faults may prevent it
	}
	time.Sleep(2*o.settings.SyncInterval + time.Second)
}

// chooseSpared returns some separate daemons that keep running through the rollback: stores without a snapshot, and,
// if the settings allow that, gateways and lessors.
func (o *operator) chooseSpared(members []*machine, snapshots volumes) (spared machines) {
	for _, m := range daemonsOf(slices.Concat(members, o.gateways)) {
		stateless := m.runs == runsGatewayd || m.runs == runsLeased
		possible := m.runs == runsStored && snapshots[m] == nil || stateless && o.settings.SparesGateways
		if possible && o.r.IntN(2) == 0 {
			o.journal.say("%s: keeps running", m)
			spared = append(spared, m)
		}
	}
	return spared
}

// awaitCurrent waits until a gateway that has run through a rollback has ended, or follows the new leader. Until then it
// may report lost revisions to a watcher, as the manual says.
func (o *operator) awaitCurrent(gateway *machine) {
	client := o.newClient(gateway)
	defer client.Close()
	o.until(gateway.name+" to notice the rollback", func(ctx context.Context) error {
		if gateway.running() == nil {
			return nil
		}
		_, err := client.Get(ctx, canary)
		return err
	})
}

// delayDaemons lets some daemons start later than the rest of their members.
func (o *operator) delayDaemons(members []*machine) {
	for _, m := range daemonsOf(members) {
		if o.r.IntN(4) == 0 {
			delay := o.gap()
			o.journal.say("%s: does not start for %v", m, delay)
			time.AfterFunc(delay, m.hold())
		}
	}
}

// delayMinority keeps the members with the newest data from starting until the others have elected a leader, or have
// acknowledged a write. byAge lists the members from the oldest data to the newest. A separate store of a new leader
// fails for a while, so that the late members may have the only stores that respond.
func (o *operator) delayMinority(byAge []*machine) {
	tolerated := (len(byAge) - 1) / 2
	late := machines(byAge[len(byAge)-pick(o.r, 0, min(1, tolerated), tolerated, tolerated, tolerated):])
	if len(late) == 0 {
		return
	}
	release, served, delay := daemonsOf(late).apply((*machine).hold), o.served.Load(), o.duration()
	untilWrite, storeDown := o.r.IntN(2) == 0, pick(o.r, o.gap(), gapMax)
	o.restarts.Go(func() {
		var leader *machine
		for began := time.Now(); time.Since(began) < lateMax && (leader == nil || untilWrite && !served.marked.Load()); {
			time.Sleep(retryPause)
			leader = o.leader()
		}
		if leader != nil && leader.store != leader && !untilWrite {
			o.journal.say("%s: is down for %v", leader.store, storeDown)
			time.AfterFunc(storeDown, machines{leader.store}.holdDown())
		}
		time.Sleep(delay)
		o.journal.say("%v return late", late)
		release()
	})
}

// readmit empties the directory of a machine that is no member after the rollback, so that the machine joins again.
func (o *operator) readmit(m *machine) {
	o.restarts.Wait()
	var row *etcdserverpb.Member
	o.until("the member list", func(ctx context.Context) (err error) {
		row, err = o.row(ctx, m)
		return err
	})
	if row == nil {
		o.journal.say("%s: is no member, and joins with an empty directory", m)
		m.holders("").takeVolumes().discard()
	}
}
