package simulation

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/quartet-kv/quartet/services/lib/errs"
)

const (
	// restartPause is the time after which a machine's supervisor starts a process again.
	restartPause = 500 * time.Millisecond
	// stopWithin is the time in which a process must end when it is asked to. No fault of a nemesis lasts that long.
	stopWithin = 30 * time.Second
)

// machine is a host with a volume and a supervisor, which runs one process unless somebody holds it down.
type machine struct {
	*layout
	world *world
	name  string
	runs  program
	// pauses counts the faults that pause the process (pause.go).
	pauses atomic.Int64
	// hang, if not nil, stops calls to the process (hang.go).
	hang atomic.Pointer[hang]
	// disabled is true during a fault that has no time limit (outage.go).
	disabled atomic.Bool
	// mayRefuse is true while the member has a directory that does not belong to it (mistakes.go).
	mayRefuse atomic.Bool
	// exposed is set when a process with a working disk has ended because its log has lost entries (restart.go).
	exposed atomic.Bool
	// miswired, if not nil, is the member that a separate store takes for its local one (mistakes.go).
	miswired atomic.Pointer[machine]
	// id is the member ID in the present log, or nil. led is the last term that the member has led with that log.
	id  atomic.Pointer[string]
	led atomic.Uint64
	// storesOpened counts how often a store has begun to serve.
	storesOpened atomic.Int64
	// storeDelay is the time that each read of the store takes (slow.go).
	storeDelay atomic.Int64
	// lowQuotas counts the faults that lower the store's quota at its next start.
	lowQuotas atomic.Int64
	// harms holds the member's harm in this round (harm.go).
	harms atomic.Uint32
	// backup, if not nil, is the directory with a restored store and log that the member installs (restore.go).
	backup atomic.Pointer[string]
	// corrupted is the harm of damaged files, which may show in any later round. Only the operator uses it.
	corrupted harm

	mu      sync.Mutex
	volume  *volume
	process *process // nil if none runs
	holds   int
	faults  []*diskFault
	// outdated, if not nil, replaces the current members in the member's configuration.
	outdated []*machine
	// existing is --initial-cluster-state=existing.
	existing bool
	// engine is --engine.
	engine string
}

// diskFault is called before each change of a file. It may block. Its error fails the change.
type diskFault struct {
	strike func(p *process, a access, path string) error
	full   bool
	// reads makes the fault apply to reads instead of changes.
	reads bool
}

func (m *machine) String() string        { return m.name }
func (m *machine) peerAddress() string   { return m.name + ":2380" }
func (m *machine) clientAddress() string { return m.gateway.name + ":2379" }

// isOn reports whether a route begins or ends at the machine.
func (m *machine) isOn(r route) bool { return r.from == m.name || r.to == m.name }

// supervise starts a process whenever none runs. It never returns.
func (m *machine) supervise() {
	for ; ; time.Sleep(restartPause) {
		m.mu.Lock()
		if m.process == nil && m.holds == 0 {
			m.process = m.newProcessLocked()
			go m.run(m.process)
		}
		m.mu.Unlock()
	}
}

// run runs one process, reports an unexpected end, and discards the volume that the process has kept.
func (m *machine) run(p *process) {
	err := p.run()
	if !p.killed.Load() {
		p.log.Warn("the process has ended", "err", err)
		if !p.mayEndWith(err) {
			m.world.fail("%s has ended: %v", m, err)
		}
		if errors.Is(err, errs.ErrLogLost) && !p.changeFailed.Load() && !p.sawFullDisk.Load() {
			m.exposed.Store(true)
		}
		m.killProcess(p) // the next process needs the locks that this one has left
	}
	<-p.alive.Done() // the process may have ended by itself while a kill is still copying the volume
	p.disk.volume.discard()
}

// kill ends the running process, if there is one.
func (m *machine) kill() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.killLocked()
}

// killProcess ends p, unless it has ended.
func (m *machine) killProcess(p *process) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.process == p {
		m.killLocked()
	}
}

// killLocked closes the sockets before it copies the files, so the copy has everything that the process has promised.
func (m *machine) killLocked() {
	if p := m.process; p != nil {
		p.killed.Store(true)
		p.sockets.close()
		m.process, m.volume = nil, m.volume.clone()
		p.kill()
	}
}

// running returns the process, or nil.
func (m *machine) running() *process {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.process
}

// stop asks the process to end, and waits for that. A disabled process may be unable to end, and is then killed.
func (m *machine) stop() {
	p, disabled := m.running(), m.disabled.Load()
	if p == nil {
		return
	}
	p.stop()
	select {
	case <-p.alive.Done():
	case <-time.After(stopWithin):
		if !disabled && !m.disabled.Load() {
			m.world.fail("%s has not stopped within %v", m, stopWithin)
		}
		m.killProcess(p)
	}
}

// hold keeps the supervisor from starting a process until release is called.
func (m *machine) hold() (release func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.holds++
	return sync.OnceFunc(func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.holds--
	})
}

// cutPower stops the machine until the result is called. Its connections stay silent in that time.
func (m *machine) cutPower() (restore func()) {
	release := m.hold()
	reconnect := m.world.network.inject(linkFault{cut: true, matches: func(r route) bool { return r.from == m.name || r.to == m.name }})
	m.mu.Lock()
	defer m.mu.Unlock()
	m.killLocked()
	m.volume.cutPower()
	return func() { reconnect(); release() }
}

// crash kills p or cuts the power, just before an access to a file.
func (m *machine) crash(p *process, a access, path string, power bool) {
	m.world.journal.say("%s: crash before %s of %s, power cut: %t", m, a, p.disk.volume.relative(path), power)
	if power {
		m.cutPower()()
	}
	m.killProcess(p)
}

// snapshot returns what a power cut would leave of the volume.
func (m *machine) snapshot() *volume {
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.volume.clone()
	v.cutPower()
	return v
}

// exchange kills the process and gives the machine another volume. It returns the former one, with all changes synced.
func (m *machine) exchange(v *volume) *volume {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.killLocked()
	m.volume, v = v, m.volume
	m.forgetTerms()
	v.syncAll()
	return v
}

// edit kills the process, and calls change with the volume before the next process starts.
func (m *machine) edit(change func(*volume)) {
	defer m.hold()()
	v := m.exchange(newVolume(m.world.dir))
	change(v)
	m.exchange(v).discard()
}

// pullAway takes a part of the data directory from the running process, whose open files stay usable. The directory
// replacement takes its place, unless that is empty.
func (m *machine) pullAway(part, replacement string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.forgetTerms()
	v, from, to := m.volume, filepath.Join(dataName, part), trashPath()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.commitLocked()
	v.renameUnsyncedLocked(from, "")
	if p := m.process; p != nil {
		p.lostFiles.Store(true)
		for f := range p.disk.open {
			if rest, ok := cutPath(f.path, from); ok {
				f.path = to + rest
			}
		}
	}
	check(errors.Join(ignoreMissing(os.Rename(v.path(from), v.path(to))), os.RemoveAll(v.path(to))))
	if replacement != "" {
		check(os.Rename(replacement, v.path(from)))
	}
	check(os.MkdirAll(v.data(), 0o700))
}

// configure sets the flags of the next start.
func (m *machine) configure(outdated []*machine, existing bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.outdated, m.existing = outdated, existing
}

// setEngine sets --engine for the next start.
func (m *machine) setEngine(engine string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.engine = engine
}

// inject starts a disk fault, which outlasts restarts. It returns the function that ends the fault.
func (m *machine) inject(f diskFault) (undo func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.faults = append(slices.Clip(m.faults), &f)
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.faults = slices.DeleteFunc(slices.Clone(m.faults), func(other *diskFault) bool { return other == &f })
	}
}

// faultsOf returns the disk faults that apply to a process.
func (m *machine) faultsOf(p *process) []*diskFault {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.process != p {
		return nil
	}
	return m.faults
}

// admit applies the time of a sync and the disk faults to one access of a process.
func (m *machine) admit(p *process, a access, path string) error {
	if mayTakeTime(a, path) {
		time.Sleep(m.world.settings.SyncTime)
	}
	for _, f := range m.faultsOf(p) {
		if f.reads != (a == reads) {
			continue
		}
		err := f.strike(p, a, path)
		if err == nil || p.killed.Load() {
			continue
		}
		if a == reads {
			p.readFailed.Store(true)
		} else {
			p.changeFailed.Store(true)
			m.suffer(failedChange)
		}
		if isIndex(path) && (errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EIO)) {
			p.log.Warn("Pebble ends the process", "err", err) // with os.Exit, which would end the simulation
			m.killProcess(p)
			return nil
		}
		return err
	}
	return nil
}

// mayTakeTime reports whether a change is a sync that can be slow. Pebble's files, the compression dictionaries and
// their directory are synced under a sync.Mutex. The clock of a bubble stands still while a goroutine waits for one.
func mayTakeTime(a access, path string) bool {
	return a == syncs && !isIndex(path) && !strings.Contains(path, ".dict") && !strings.HasSuffix(path, "/segments/")
}

// isIndex reports whether a path belongs to Pebble.
func isIndex(path string) bool { return strings.Contains(path+"/", "/index/") }
