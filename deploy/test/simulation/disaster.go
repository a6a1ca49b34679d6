package simulation

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/allinone"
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

// stopAll kills the separate gateways and the members' daemons, except the spared ones, and forgets what the clients
// have seen. It returns the functions that let them start again, the gateways first.
func (o *operator) stopAll(members []*machine, spared ...*machine) (starts []func()) {
	for _, m := range slices.Concat(o.gateways, members) {
		stopped := slices.DeleteFunc(slices.Clone(m.daemons), func(d *machine) bool { return slices.Contains(spared, d) })
		starts = append(starts, stopped.holdDown())
		m.suffer(lostWrites)
	}
	findings := o.load.Abort()
	if len(findings) > 0 {
		o.fail("%q", findings)
	}
	o.served.Store(newServed())
	return starts
}

// resume starts the machines one after another. As soon as they have a quorum, it marks the canary and starts a
// workload. If the loss has left a state from which no quorum can continue, the operator forces a new cluster.
func (o *operator) resume(starts []func(), spared ...*machine) {
	var delay time.Duration
	for _, start := range starts {
		time.AfterFunc(delay, start)
		delay += o.duration()
	}
	o.deadline = time.Now().Add(faultsLast + serviceWithin)
	o.conflicted.Store(false)
	began := time.Now()
	var survivors []*machine
	o.until("a quorum", func(ctx context.Context) error {
		if time.Since(began) > conflictWithin {
			survivors = o.survivorsOfDeadlock(ctx)
		}
		if survivors != nil {
			return nil
		}
		return o.markCanary(ctx)
	})
	if survivors != nil {
		o.forceOneOf(survivors, nil)
		return
	}
	for _, m := range spared {
		if m.runs == runsGatewayd {
			o.awaitCurrent(m)
		}
	}
	o.startWorkload(true)
}

// survivorsOfDeadlock returns the members in the order in which the operator tries to force a new cluster on them. It
// returns nil unless the cluster is in one of the two states that the failure model leaves to an operator:
//
//   - Conflicting logs leave no side a quorum.
//   - No quorum has a usable store, because the only source for a copy has applied entries that its log lacks.
func (o *operator) survivorsOfDeadlock(ctx context.Context) []*machine {
	if o.conflicted.Load() && o.leader() == nil {
		o.journal.count("conflicting logs without a quorum: the operator forces a new cluster")
		return o.shuffled()
	}
	members := o.currentMembers()
	var ahead *machine
	waiting := 0
	for _, m := range members {
		log, logErr := o.status(ctx, m)
		store, storeErr := o.storeStatus(ctx, m)
		switch {
		case logErr != nil || storeErr != nil:
			return nil
		case strings.Contains(store.Waiting, "quartet member recover"):
			waiting++
		case store.Applied.GetIndex() > log.Commit:
			ahead = m
		}
	}
	if ahead == nil || len(members)-waiting > len(members)/2 {
		return nil
	}
	o.journal.count("a quorum of stores has no source: the operator forces a new cluster")
	return append([]*machine{ahead}, without(members, ahead)...)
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

// loseMajorityDuringRepair wipes a member first, so a survivor may still be copying the state.
func (o *operator) loseMajorityDuringRepair() {
	o.wipe()
	o.pause()
	o.loseMajority()
}

// forceOneOf forces a new cluster on the first survivor that agrees, and empties all other members. If no survivor
// agrees, the lost volumes are found again.
func (o *operator) forceOneOf(survivors, lost []*machine) {
	starts := o.stopAll(slices.Concat(survivors, lost))
	taken := daemonsOf(lost).takeVolumes()
	chosen := slices.IndexFunc(survivors, o.force)
	if chosen >= 0 {
		defer o.retireToken()()
		taken.discard()
		daemonsOf(without(survivors, survivors[chosen])).takeVolumes().discard()
	} else {
		taken.restore()
	}
	o.resume(starts)
	o.waitIntact()
}

// force makes a stopped member a cluster of its own, and reports whether the member has agreed.
func (o *operator) force(m *machine) (agreed bool) {
	taken := m.holders("").takeVolumes()
	defer taken.restore()
	log, store := filepath.Join(taken[m].data(), "consensus"), filepath.Join(taken[m.store].data(), "store")
	err := errors.New("the member has no log")
	if consensusd.Begun(log) {
		_, err = allinone.ForceNewCluster(log, store, o.journal.logger(m, new(atomic.Bool)))
	}
	if o.settings.LogDiskBytes != 0 { // a refusal has opened the log too
		shrinkSegments(log)
	}
	o.journal.say("%s: is forced into a new cluster: %v", m, err)
	return err == nil
}

// shrinkSegments cuts most of the preallocated zeros from the segments of a log. ForceNewCluster sizes a segment for the
// host's disk, because it does not see the simulated one.
func shrinkSegments(log string) {
	const zerosKept = 64 * kib
	for _, segment := range must(filepath.Glob(filepath.Join(log, "*.seg"))) {
		content := must(os.ReadFile(segment))
		used := len(bytes.TrimRight(content, "\x00"))
		check(os.Truncate(segment, int64(min(len(content), used+zerosKept))))
	}
}
