package simulation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/stored"
)

// nemesis injects the faults from which a cluster must recover without an operator and without a loss. Any of them
// may overlap with any other.
type nemesis struct {
	*world
	r *rand.Rand
}

// run injects one fault after another until ctx ends. Each fault returns the function that ends it.
func (n *nemesis) run(ctx context.Context) {
	faults := []func(*machine) func(){
		n.kill, n.restart, n.cutPower, n.blackout, n.crashAtAChange, n.crashAtAChange, n.swapEngine, n.swapEngine,
		n.isolate, n.partition, n.cutOneWay, n.delay, n.muteFeed, n.slowStore,
		n.slowDisk, n.stallDisk, n.dieSlowly, n.dieSlowly, n.fillDisk, n.failDisk, n.moveLeader, n.moveLeader,
	}
	if n.settings.Split {
		faults = append(faults, n.pause, n.pause, n.killMember)
	}
	if n.settings.Extended {
		faults = append(faults, n.hangCalls, n.failWriteBack, n.nearlyFillDisk)
	}
	if n.settings.QuotaBytes > 0 {
		faults = append(faults, n.lowerQuota)
	}
	faults = some(n.r, faults...)
	for clock.Sleep(ctx, n.duration()) == nil {
		var m *machine
		if n.r.IntN(2) == 0 {
			m = n.awaitMoment(ctx, n.r)
		}
		// All choices precede the search for the target, so that they depend on the seed alone.
		fault, lasts, r := pick(n.r, faults...), n.duration(), n.r
		n.r = rand.New(rand.NewPCG(r.Uint64(), 0))
		if m == nil {
			m = n.target().anyDaemon(n.r)
		}
		n.struck.Store(m)
		undo := fault(m)
		n.r = r
		_ = clock.Sleep(ctx, lasts) // the fault ends early with ctx
		undo()
	}
}

// duration is as often below an election timeout as above.
func (n *nemesis) duration() time.Duration {
	return time.Duration(n.r.Int64N(int64(pick(n.r, 300*time.Millisecond, 3*time.Second, 8*time.Second))))
}

// target returns the leader, the machine under repair, the last target, or any machine.
func (n *nemesis) target() *machine {
	choice, random := n.r.IntN(4), pick(n.r, slices.Concat(n.currentMembers(), n.gateways)...)
	if m := n.focus.Load(); choice == 0 && m != nil {
		return m
	}
	if m := n.struck.Load(); choice == 2 && m != nil {
		return m
	}
	if m := n.leader(); choice == 1 && m != nil {
		return m
	}
	return random
}

// leader returns a member that believes itself to be the leader, or nil.
func (w *world) leader() *machine {
	const askWithin = 100 * time.Millisecond
	for _, m := range w.currentMembers() {
		ctx, cancel := context.WithTimeout(context.Background(), askWithin)
		st, _ := w.status(ctx, m)
		cancel()
		if st.GetRole() == consensuspb.Status_LEADER {
			return m
		}
	}
	return nil
}

// announce adds a fault to the schedule, and returns undo with a second line.
func (n *nemesis) announce(what string, m *machine, undo func()) func() {
	n.journal.say("%s: %s", m, what)
	return func() {
		n.journal.say("%s: end of: %s", m, what)
		undo()
	}
}

func (n *nemesis) kill(m *machine) func() {
	defer m.kill()
	return n.announce("kill", m, m.hold())
}

// killMember kills all daemons of m's member.
func (n *nemesis) killMember(m *machine) func() { return m.daemons.apply(n.kill) }

func (n *nemesis) restart(m *machine) func() {
	defer m.stop()
	return n.announce("graceful stop", m, m.hold())
}

// swapEngine restarts the store with a random --engine. Half of the time, a crash follows within the next changes of files.
func (n *nemesis) swapEngine(m *machine) func() {
	const changesMax = 16 // about the number of syncs in a swap
	engine := pick(n.r, stored.EnginePebble, stored.EnginePebble, stored.EngineBadger, stored.EngineBadger, "")
	m = m.store
	m.setEngine(engine)
	pick(n.r, m.kill, m.stop)()
	undo := func() {}
	if n.r.IntN(2) == 0 {
		undo = n.crashWithin(m, changesMax)
	}
	return n.announce("restart with --engine="+engine, m, undo)
}

func (n *nemesis) cutPower(m *machine) func() { return n.announce("power cut", m, m.cutPower()) }

// blackout cuts the power of all machines. m returns last.
func (n *nemesis) blackout(m *machine) func() {
	undo := n.announce("power cut, also of all other machines", m, m.cutPower())
	restore := daemonsOf(n.hosts()).apply((*machine).cutPower)
	restore()
	return undo
}

// crashAtAChange kills the process or cuts the power just before one of the next changes of a file.
func (n *nemesis) crashAtAChange(m *machine) func() { return n.crashWithin(m, 8) }

func (n *nemesis) crashWithin(m *machine, changes int64) func() {
	var left atomic.Int64
	kind, power := pick(n.r, grows, syncs, renames), n.r.IntN(2) == 0
	left.Store(1 + n.r.Int64N(changes))
	return m.inject(diskFault{strike: func(p *process, a access, path string) error {
		if a == kind && left.Add(-1) == 0 {
			m.crash(p, a, path, power)
		}
		return nil
	}})
}

// cut holds back the bytes on the matching routes between machines.
func (n *nemesis) cut(what string, m *machine, matches func(route) bool) func() {
	return n.announce(what, m, n.network.inject(linkFault{cut: true, matches: func(r route) bool { return r.opener != clientHost && matches(r) }}))
}

// isolate separates m from all other machines, perhaps together with the daemons of one member.
func (n *nemesis) isolate(m *machine) func() {
	side := append(machines{m}, pick(n.r, machines{}, pick(n.r, n.hosts()...).daemons)...)
	return n.cut(fmt.Sprint("isolation of ", side), m, func(r route) bool { return side.has(r.from) != side.has(r.to) })
}

// cutOff separates m from all other machines.
func (n *nemesis) cutOff(m *machine) func() { return n.cut("isolation", m, m.isOn) }

// partition cuts one link. Both ends still reach all other machines.
func (n *nemesis) partition(m *machine) func() {
	other := pick(n.r, n.currentMembers()...).anyDaemon(n.r).name
	return n.cut("no link to "+other, m, func(r route) bool { return r.from == m.name && r.to == other || r.from == other && r.to == m.name })
}

func (n *nemesis) cutOneWay(m *machine) func() {
	switch n.r.IntN(4) {
	case 0:
		return n.cut("sends nothing", m, func(r route) bool { return r.from == m.name })
	case 1:
		return n.cut("receives nothing", m, func(r route) bool { return r.to == m.name })
	case 2:
		return n.cut("its own connections are blocked", m, func(r route) bool { return r.opener == m.name })
	}
	return n.cut("connections to it are blocked", m, func(r route) bool { return r.opener != m.name && (r.from == m.name || r.to == m.name) })
}

func (n *nemesis) delay(m *machine) func() {
	d := pick(n.r, 50*time.Millisecond, 300*time.Millisecond, 1500*time.Millisecond)
	matches := func(r route) bool { return r.from == m.name || r.to == m.name }
	return n.announce("network delay of "+d.String(), m, n.network.inject(linkFault{delay: d, matches: matches}))
}

func (n *nemesis) muteFeed(*machine) func() {
	n.feed.Mute(true)
	n.journal.say("the change feed is silent")
	return func() { n.feed.Mute(false) }
}

// delaySyncs makes each sync wait for d, or until the fault ends.
func (n *nemesis) delaySyncs(what string, m *machine, d time.Duration) func() {
	faultEnded := make(chan struct{})
	undo := m.inject(diskFault{strike: func(p *process, a access, path string) error {
		if mayTakeTime(a, path) {
			_ = clock.SleepOrWake(p.alive, d, faultEnded) // a killed process continues at once
		}
		return nil
	}})
	return n.announce(what, m, sync.OnceFunc(func() { undo(); close(faultEnded) }))
}

func (n *nemesis) slowDisk(m *machine) func() {
	d := pick(n.r, 20*time.Millisecond, 200*time.Millisecond, 700*time.Millisecond)
	return n.delaySyncs("each sync takes "+d.String(), m, d)
}

func (n *nemesis) stallDisk(m *machine) func() { return n.delaySyncs("stalled disk", m, time.Hour) }

// dieSlowly stalls the disk, and then cuts the power.
func (n *nemesis) dieSlowly(m *machine) func() {
	undo := n.stallDisk(m)
	return func() {
		restore := n.cutPower(m)
		undo()
		restore()
	}
}

func (n *nemesis) fillDisk(m *machine) func() {
	return n.announce("full disk", m, m.inject(diskFault{full: true, strike: func(_ *process, a access, _ string) error {
		if a == grows {
			return syscall.ENOSPC
		}
		return nil
	}}))
}

// nearlyFillDisk makes a disk report no free space, although writes still succeed. A leader then hands over.
func (n *nemesis) nearlyFillDisk(m *machine) func() {
	return n.announce("nearly full disk", m, m.inject(diskFault{full: true, strike: func(*process, access, string) error { return nil }}))
}

// lowerQuota restarts the store with a quota that the data may exceed. Another restart ends the fault.
func (n *nemesis) lowerQuota(m *machine) func() {
	m = m.store
	m.lowQuotas.Add(1)
	m.kill()
	return n.announce("restart with a low quota", m, func() {
		m.lowQuotas.Add(-1)
		m.kill()
	})
}

func (n *nemesis) failDisk(m *machine) func() {
	oneIn := pick(n.r, 1, 10, 100)
	return n.announce("failing disk", m, m.inject(diskFault{strike: func(*process, access, string) error {
		if rand.IntN(oneIn) == 0 {
			return syscall.EIO
		}
		return nil
	}}))
}

// failWriteBack fails the next write-back of the store. The disk reports no other error.
func (n *nemesis) failWriteBack(m *machine) func() {
	var failed atomic.Bool
	return n.announce("failing write-back", m.store, m.store.inject(diskFault{strike: func(_ *process, a access, _ string) error {
		if a == writesBack && !failed.Swap(true) {
			return syscall.EIO
		}
		return nil
	}}))
}

// moveLeader passes the leadership to m's member, and then from one random member to the next.
func (n *nemesis) moveLeader(m *machine) func() {
	const pauseMax = time.Second
	ctx, cancel := context.WithCancel(context.Background())
	go func(to *machine, r *rand.Rand) {
		for ; ctx.Err() == nil; to = pick(r, n.currentMembers()...) {
			n.transfer(ctx, to)
			time.Sleep(time.Duration(r.Int64N(int64(pauseMax))))
		}
	}(m.member, n.r)
	return n.announce("leadership transfers", m, cancel)
}

func (w *world) transfer(ctx context.Context, to *machine) {
	ctx, cancel := context.WithTimeout(ctx, callWithin)
	defer cancel()
	leader := w.leader()
	if st, err := w.status(ctx, to); err == nil && leader != nil {
		client := w.newClient(leader)
		defer client.Close()
		_, _ = client.MoveLeader(ctx, st.MemberId) // other faults may prevent it
	}
}
