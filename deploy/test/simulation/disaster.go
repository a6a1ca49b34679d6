package simulation

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/allinone"
)

// The actions in this file may lose acknowledged writes. They abort the workload, and start a new one after the loss.

// conflictWithin is the time in which members with conflicting logs must elect a leader, if they can. It outlasts the faults.
const conflictWithin = faultsLast + 30*time.Second

// shuffled returns the members in a random order.
func (o *operator) shuffled() []*machine {
	members := slices.Clone(o.currentMembers())
	o.r.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	return members
}

// stopAll kills the members and the separate gateways, and forgets what the clients have seen. It returns the functions
// that let the machines start, the gateways first.
func (o *operator) stopAll(members []*machine) (starts []func()) {
	for _, m := range slices.Concat(o.gateways, members) {
		starts = append(starts, m.hold())
		m.kill()
		m.damaged.Store(true)
	}
	if findings := o.load.Abort(); len(findings) > 0 {
		o.fail("%q", findings)
	}
	o.served.Store(newServed())
	return starts
}

// resume starts the machines one after another. As soon as they have a quorum, it marks the canary and starts a
// workload. If conflicting logs leave no side a quorum, the operator follows the members' advice.
func (o *operator) resume(starts []func()) {
	var delay time.Duration
	for _, start := range starts {
		time.AfterFunc(delay, start)
		delay += o.duration()
	}
	o.deadline = time.Now().Add(faultsLast + serviceWithin)
	o.conflicted.Store(false)
	began, stuck := time.Now(), false
	o.until("a quorum", func(ctx context.Context) error {
		stuck = o.conflicted.Load() && time.Since(began) > conflictWithin && o.leader() == nil
		if stuck {
			return nil
		}
		return o.markCanary(ctx)
	})
	if stuck {
		o.journal.count("conflicting logs without a quorum: the operator forces a new cluster")
		o.forceOneOf(o.shuffled(), nil)
		return
	}
	o.startWorkload(true)
}

// loseMajority takes the volumes of at least half of the members, and often spares a member under repair.
func (o *operator) loseMajority() {
	members := o.shuffled()
	if len(members) < 2 || !o.settings.SelfHeal {
		return
	}
	if i := slices.Index(members, o.focus.Load()); i > 0 && o.r.IntN(2) == 0 {
		members[0], members[i] = members[i], members[0]
	}
	survivors, lost := members[:len(members)/2], members[len(members)/2:]
	o.journal.say("%v lose their volumes", lost)
	o.forceOneOf(survivors, lost)
}

// forceOneOf forces a new cluster on the first survivor that agrees, and empties all other members. If no survivor
// agrees, the lost volumes are found again.
func (o *operator) forceOneOf(survivors, lost []*machine) {
	starts := o.stopAll(slices.Concat(survivors, lost))
	volumes := map[*machine]*volume{}
	for _, m := range lost {
		volumes[m] = m.exchange(newVolume(o.dir))
	}
	if i := slices.IndexFunc(survivors, o.force); i >= 0 {
		for _, m := range without(survivors, survivors[i]) {
			volumes[m] = m.exchange(newVolume(o.dir))
		}
	} else {
		for m, v := range volumes {
			volumes[m] = m.exchange(v)
		}
	}
	for _, v := range volumes {
		v.discard()
	}
	o.resume(starts)
	o.waitIntact()
}

// force makes a stopped member a cluster of its own, and reports whether the member has agreed.
func (o *operator) force(m *machine) (agreed bool) {
	m.edit(func(dir string) {
		log := filepath.Join(dir, "consensus")
		err := errors.New("the member has no log")
		if consensusd.Begun(log) {
			_, err = allinone.ForceNewCluster(log, filepath.Join(dir, "store"), o.journal.logger(m, new(atomic.Bool)))
		}
		o.journal.say("%s: is forced into a new cluster: %v", m, err)
		agreed = err == nil
	})
	return agreed
}
