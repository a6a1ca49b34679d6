package simulation

import (
	"math/rand/v2"
	"slices"
	"sync"
)

// program is what a machine runs.
type program int

const (
	runsMember program = iota // all four daemons in one process
	runsConsensusd
	runsStored
	runsLeased
	runsGatewayd
)

// layout names the machines that run the daemons of one member. In a compact member, they are all the same machine.
// Elsewhere in this package, the machine with a member's consensusd stands for that member. A separate gateway has a
// layout in which it takes every place.
type layout struct {
	member, store, lessor, gateway *machine
	// daemons lists each of these machines once.
	daemons machines
}

// newMachine returns a machine that runs a program by itself.
func (w *world) newMachine(name string, runs program) *machine {
	m := &machine{world: w, name: name, runs: runs, volume: newVolume(w.dir)}
	m.layout = &layout{member: m, store: m, lessor: m, gateway: m, daemons: machines{m}}
	return m
}

// newMember returns a member in the shape of the settings. A split member has a gateway that is bound to it.
func (w *world) newMember(name string) *machine {
	if !w.settings.Split {
		return w.newMachine(name, runsMember)
	}
	l := &layout{
		member: w.newMachine(name, runsConsensusd), store: w.newMachine(name+"-store", runsStored),
		lessor: w.newMachine(name+"-lessor", runsLeased), gateway: w.newMachine(name+"-gateway", runsGatewayd),
	}
	l.daemons = machines{l.member, l.store, l.lessor, l.gateway}
	for _, m := range l.daemons {
		m.layout = l
	}
	return l.member
}

// holders returns the machines whose volumes have a part of the member's data: "consensus", "store", or "" for both.
func (l *layout) holders(part string) machines {
	switch part {
	case "consensus":
		return machines{l.member}
	case "store":
		return machines{l.store}
	}
	return slices.Compact(machines{l.member, l.store})
}

// anyDaemon returns one of the member's machines, and prefers those with data.
func (l *layout) anyDaemon(r *rand.Rand) *machine {
	if len(l.daemons) == 1 {
		return l.member
	}
	return pick(r, l.member, l.member, l.member, l.store, l.store, l.store, l.lessor, l.gateway)
}

// machines are several machines that are treated alike.
type machines []*machine

// daemonsOf returns the machines of all the given members and gateways.
func daemonsOf(hosts []*machine) (all machines) {
	for _, m := range hosts {
		all = append(all, m.daemons...)
	}
	return all
}

// oneOf returns a random machine. It draws a number only if there is a choice.
func (all machines) oneOf(r *rand.Rand) *machine {
	if len(all) == 1 {
		return all[0]
	}
	return pick(r, all...)
}

// has reports whether a host of the network is one of the machines.
func (all machines) has(host string) bool {
	return slices.ContainsFunc(all, func(m *machine) bool { return m.name == host })
}

// apply starts a fault on each machine, and returns the function that ends them all.
func (all machines) apply(fault func(*machine) func()) (undo func()) {
	var undos []func()
	for _, m := range all {
		undos = append(undos, fault(m))
	}
	return sync.OnceFunc(func() {
		for _, undo := range undos {
			undo()
		}
	})
}

// holdDown kills the processes, and keeps them from starting until release is called.
func (all machines) holdDown() (release func()) {
	release = all.apply((*machine).hold)
	all.kill()
	return release
}

func (all machines) kill() {
	for _, m := range all {
		m.kill()
	}
}

// volumes are volumes that are not in use, by the machine that they belong to.
type volumes map[*machine]*volume

// snapshot returns what a power cut would leave of the machines' volumes.
func (all machines) snapshot() volumes {
	snapshots := volumes{}
	for _, m := range all {
		snapshots[m] = m.snapshot()
	}
	return snapshots
}

// takeVolumes kills the processes, gives the machines empty volumes, and returns the former ones.
func (all machines) takeVolumes() volumes {
	former := volumes{}
	for _, m := range all {
		former[m] = m.exchange(newVolume(m.world.dir))
	}
	return former
}

// restore kills the processes, and gives each machine its volume.
func (all volumes) restore() {
	for m, v := range all {
		m.exchange(v).discard()
	}
}

func (all volumes) discard() {
	for _, v := range all {
		v.discard()
	}
}
