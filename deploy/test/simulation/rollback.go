package simulation

import (
	"context"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// snapshotGapMax limits a pause between two snapshots. It is long enough for the members to truncate their logs.
	snapshotGapMax = 15 * time.Second
	// electionsMax limits the leadership transfers between two snapshots.
	electionsMax = 6
	// lateMax limits the time for which a late member waits until the others have acknowledged a write.
	lateMax = 30 * time.Second
)

// rollBackAll restores the volumes from snapshots of different moments. Some members keep their present volume, and
// some return late. No write that is acknowledged after the rollback may be lost.
func (o *operator) rollBackAll() {
	if !o.settings.SelfHeal {
		return
	}
	o.waitIntact()
	snapshots, changed := o.takeSnapshots()
	removed := o.spare[changed]
	if removed != nil { // the removed member returns with its snapshot
		o.members.Store(new(append(slices.Clip(o.currentMembers()), changed)))
		delete(o.spare, changed)
	}
	members := o.shuffled()
	o.journal.say("all snapshots are restored, and the members start in the order %v", members)
	starts := o.stopAll(members)
	if removed != nil {
		removed()
	}
	o.rolledBack.Store(true)
	for m, v := range snapshots {
		m.exchange(v).discard()
	}
	if o.settings.Extended {
		o.delayStarts(members, snapshots)
	}
	o.resume(starts)
	if changed != nil {
		o.readmit(changed)
	}
	o.waitIntact()
}

// takeSnapshots copies the volumes of some members, one after another. It may add or remove one member in between, and
// returns that member. After two such changes, the old and the new members could have disjoint quorums.
func (o *operator) takeSnapshots() (snapshots map[*machine]*volume, changed *machine) {
	snapshots = map[*machine]*volume{}
	for i, m := range o.shuffled() {
		if i > 0 && o.r.IntN(4) == 0 {
			continue
		}
		o.journal.say("%s: snapshot", m)
		snapshots[m] = m.snapshot()
		if o.settings.Extended {
			o.deadline = time.Now().Add(faultsLast + serviceWithin)
			if changed == nil && o.r.IntN(8) == 0 {
				changed = o.changeMembers(m)
			}
			o.holdElections()
		}
		time.Sleep(o.gap())
	}
	return snapshots, changed
}

// gap returns a time that is often long enough for a truncation of the logs.
func (o *operator) gap() time.Duration {
	return time.Duration(o.r.Int64N(int64(pick(o.r, time.Second, snapshotGapMax))))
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
	for range pick(o.r, 0, 1, electionsMax) {
		o.transfer(context.Background(), pick(o.r, o.currentMembers()...))
	}
}

// delayStarts keeps a minority of the stopped members down until the others have acknowledged a write, or for a
// limited time. It prefers the members without a snapshot, which have the most abandoned entries.
func (o *operator) delayStarts(members []*machine, snapshots map[*machine]*volume) {
	late := slices.DeleteFunc(slices.Clone(members), func(m *machine) bool { return snapshots[m] != nil })
	if len(late) == 0 {
		late = members
	}
	marked := o.served.Load().marked
	for _, m := range late[:min(len(late), (len(members)-1)/2)] {
		if o.r.IntN(4) == 0 {
			continue
		}
		release, limit, delay := m.hold(), pick(o.r, lateMax/6, lateMax), o.duration()
		o.restarts.Go(func() {
			select {
			case <-marked:
			case <-time.After(limit):
			}
			time.Sleep(delay)
			o.journal.say("%s: returns late", m)
			release()
		})
	}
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
		m.exchange(newVolume(o.dir)).discard()
	}
}
