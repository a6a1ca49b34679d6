package simulation

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/deploy/internal/restore"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// The actions in this file mix up directories, or leave a member out for too long. A member with a wrong directory may
// refuse to start or repair itself. No member may give a wrong answer, and the other members must not suffer.

// mistakeLasts is the time after which the operator corrects a mistake, unless the member has become ready.
const mistakeLasts = 15 * time.Second

// mistakes returns the actions of this file and of restart.go.
func (o *operator) mistakes() []func() {
	return []func(){
		o.joinRestored, o.restoreOne, o.swapStores, o.miswireStore, o.startCopy, o.outgrowLogDisks, o.outliveLineage,
		o.restartExposed, o.closePeerPort, o.restartWithoutStore,
	}
}

// begin counts a mistake, adds it to the schedule, and gives it time.
func (o *operator) begin(m *machine, what string) {
	o.journal.count("mistake: " + what)
	o.journal.say("%s: %s", m, what)
	o.focus.Store(m)
	o.deadline = time.Now().Add(faultsLast + serviceWithin)
}

// mixUp allows the refusals and repairs of a member with a wrong directory. The result forbids refusals again.
func (m *machine) mixUp() (corrected func()) {
	m.suffer(mixedUp)
	m.mayRefuse.Store(true)
	return func() { m.mayRefuse.Store(false) }
}

// recovers reports whether a member becomes ready within mistakeLasts.
func (o *operator) recovers(m *machine) bool {
	time.Sleep(mistakeLasts)
	ctx, cancel := context.WithTimeout(context.Background(), callWithin)
	defer cancel()
	return o.ready(ctx, m) == nil
}

// fillFromSnapshot replaces a part of a member's data with the result of "snapshot restore" without a membership.
func (o *operator) fillFromSnapshot(m *machine, part string) {
	temp := must(os.MkdirTemp(o.dir, "restore-"))
	defer os.RemoveAll(temp)
	restored := filepath.Join(temp, "member")
	options := restore.DefaultOptions()
	options.Store.File = filepath.Join(temp, "snapshot.db")
	options.Store.Engine = pick(o.r, o.settings.Engines...)
	o.until("a snapshot", func(context.Context) error { return o.saveSnapshot(options.Store.File) })
	must(options.Snapshot(context.Background(), nil, install.Targets(restored)))
	defer m.holders(part).holdDown()()
	for _, name := range []string{install.StoreDir, install.LogDir} {
		if part == "" || part == name {
			m.holders(name)[0].edit(func(v *volume) {
				target := filepath.Join(v.data(), name)
				check(errors.Join(os.RemoveAll(target), os.Rename(filepath.Join(restored, name), target)))
			})
		}
	}
}

// joinRestored fills a new member from a snapshot, and joins it. The operator then removes the member again.
func (o *operator) joinRestored() {
	m := o.spareMachine()
	if m == nil {
		return
	}
	o.waitIntact()
	o.begin(m, "a new member is filled from a snapshot")
	defer m.mixUp()()
	o.fillFromSnapshot(m, pick(o.r, "", "", "store"))
	o.join(m, true)
	time.Sleep(mistakeLasts)
	o.expel(m)
}

// restoreOne restores a snapshot into one of a member's two directories. The correction is to empty the directory, or
// both directories if the log was replaced.
func (o *operator) restoreOne() {
	m := o.victim()
	if m == nil {
		return
	}
	o.waitIntact()
	part := "store"
	correction := part
	if o.settings.SelfHeal && o.r.IntN(2) == 0 {
		part = "consensus"
		correction = ""
	}
	o.begin(m, "a snapshot replaces only the directory "+part)
	defer m.mixUp()()
	o.fillFromSnapshot(m, part)
	if !o.recovers(m) {
		o.wipePart(m, correction)
	}
}

// swapStores gives two members each other's store. The newer store can be ahead of its new log, which only self-healing
// repairs.
func (o *operator) swapStores() {
	members := o.shuffled()
	if len(members) < 3 || !o.settings.SelfHeal {
		return
	}
	o.waitIntact()
	pair := machines(members[:2])
	o.begin(pair[0], "two members get each other's store")
	o.journal.say("%s: is the other member", pair[1])
	defer pair.apply((*machine).mixUp)()
	stores := machines{pair[0].store, pair[1].store}
	release := stores.holdDown()
	taken := stores.takeVolumes()
	first := filepath.Join(taken[stores[0]].data(), install.StoreDir)
	second := filepath.Join(taken[stores[1]].data(), install.StoreDir)
	check(errors.Join(os.Rename(first, first+".swap"), os.Rename(second, first), os.Rename(first+".swap", second)))
	taken.restore()
	release()
	o.waitIntact()
}

// miswireStore runs a separate store with another member first in --member-consensus, and then corrects the flag.
func (o *operator) miswireStore() {
	members := o.shuffled()
	if len(members) < 3 || !o.settings.Split {
		return
	}
	o.waitIntact()
	o.begin(members[0], "a store takes another member for its own")
	store := members[0].store
	store.miswired.Store(members[1])
	machines{store}.kill()
	time.Sleep(mistakeLasts)
	store.miswired.Store(nil)
	machines{store}.kill()
	o.waitIntact()
}

// startCopy copies the data directory of a stopped member, and starts the copy with --force-new-cluster and a new
// --wal-dir. The copy may be refused. The member then continues with its own directories.
func (o *operator) startCopy() {
	if !o.settings.WALDir {
		return
	}
	o.waitIntact()
	m := pick(o.r, o.currentMembers()...)
	o.begin(m, "a copy of the data directory is started")
	m.edit(func(v *volume) {
		copied := newVolume(o.dir)
		defer copied.discard()
		copyTree(v.data(), copied.data())
		link := filepath.Join(copied.data(), install.LogDir)
		if isLink(link) { // outside the simulation, the link is absolute
			check(errors.Join(os.Remove(link), os.Symlink(v.path(filepath.Join(walName, logDirName)), link)))
		}
		log := o.journal.logger(o.newMachine(m.name+"-copy", runsMember), new(atomic.Bool))
		err := placeLog(filesys.OS(), copied.data(), copied.path(walName), o.settings.SelfHeal, log)
		if err == nil {
			_, err = allinone.ForceNewCluster(link, filepath.Join(copied.data(), install.StoreDir), log)
		}
		o.journal.say("%s: the start of the copy has ended with: %v", m, err)
	})
	o.waitIntact()
}

// outgrowLogDisks stops one member while clients write more than the disk of a log holds.
func (o *operator) outgrowLogDisks() {
	const valueBytes, pause = 256 * kib, 100 * time.Millisecond
	if o.settings.LogDiskBytes == 0 {
		return
	}
	m := o.victim()
	if m == nil {
		return
	}
	o.begin(m, "a member is stopped while the writes exceed the log's disk")
	defer pick(o.r, m.daemons, machines{m.store}).holdDown()()
	value := string(make([]byte, valueBytes))
	for range (o.settings.LogDiskBytes + 2*mib) / valueBytes {
		ctx, cancel := context.WithTimeout(context.Background(), pause)
		_, _ = o.client.Put(ctx, "filler", value) // other faults may prevent it
		<-ctx.Done()
		cancel()
	}
}

// outliveLineage pauses the leader while the others hold more elections than a lineage describes, and add a member.
// A member that was added is removed afterwards.
func (o *operator) outliveLineage() {
	limit := uint64(o.settings.Bounds.Leaderships)
	if limit == 0 || len(o.currentMembers()) < 3 {
		return
	}
	o.waitIntact()
	m := o.leader()
	if m == nil || slices.ContainsFunc(o.currentMembers(), func(m *machine) bool { return m.corrupted != 0 }) {
		return
	}
	o.begin(m, "the leader is paused for more elections than a lineage holds")
	others := without(o.currentMembers(), m)
	n := &nemesis{o.world, o.r}
	m.disabled.Store(true)
	resume := n.pause(m)
	machines(others).kill() // the paused leader loses the messages that its connections hold
	for range limit + 1 {
		o.passLeadership(others)
	}
	added := o.spareMachine()
	if added != nil {
		o.join(added, !o.settings.SelfHeal)
		o.waitReady([]*machine{added})
	}
	resume()
	m.disabled.Store(false)
	o.waitIntact()
	if added != nil {
		o.expel(added)
	}
}

// passLeadership waits until a random member that does not lead has become the leader, and has written an entry.
func (o *operator) passLeadership(members []*machine) {
	to := pick(o.r, without(members, o.leader())...)
	o.until("a leadership transfer", func(ctx context.Context) error {
		o.transfer(ctx, to)
		if o.leader() != to {
			return errors.New(to.name + " does not lead")
		}
		return o.confirmLeader(ctx, to)
	})
}
