package simulation

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// The actions in this file destroy data of one member. The cluster must lose nothing.

// victim chooses a member whose data the others can replace, or returns nil. It does not wait for the member itself,
// whose last repair may still be running.
func (o *operator) victim() *machine {
	members := o.currentMembers()
	if len(members) < 3 {
		return nil
	}
	m := pick(o.r, members...)
	o.waitReady(without(members, m))
	o.focus.Store(m)
	return m
}

// part returns a subdirectory of a member's data directory, or "" for all of it. Only a store repairs itself without
// self-healing.
func (o *operator) part() string {
	if !o.settings.SelfHeal {
		return "store"
	}
	return pick(o.r, "", "", "consensus", "store")
}

// wipe removes data of a random member.
func (o *operator) wipe() {
	m := o.victim()
	if m != nil {
		o.wipeMember(m)
	}
}

// wipeMember removes the member's log, its store or both.
func (o *operator) wipeMember(m *machine) { o.wipePart(m, o.part()) }

// wipePart kills the daemons that use a part of the member's data, and removes that part.
func (o *operator) wipePart(m *machine, part string) {
	o.journal.say("%s: loses the directory %q", m, part)
	m.suffer(wiped)
	for _, holder := range m.holders(part) {
		holder.edit(func(v *volume) {
			for _, dir := range v.directories(part) {
				check(os.RemoveAll(dir))
			}
			check(os.MkdirAll(v.data(), 0o700))
		})
	}
}

// wipeRunning removes the log, the store or both while the member runs.
func (o *operator) wipeRunning() {
	m := o.victim()
	if m == nil {
		return
	}
	part := o.part()
	if o.settings.WALDir { // the log would stay
		part = "store"
	}
	o.journal.say("%s: loses the directory %q while it runs", m, part)
	m.suffer(broken(part))
	o.unnoticed = true
	for _, holder := range m.holders(part) {
		holder.pullAway(part, "")
	}
}

// mountLate starts a process on an empty directory, and later puts its volume in that place.
func (o *operator) mountLate() {
	if !o.settings.SelfHeal || o.settings.WALDir {
		return
	}
	m := o.victim()
	if m == nil {
		return
	}
	m = m.holders("").oneOf(o.r)
	o.journal.say("%s: starts without its volume", m)
	m.suffer(mountedLate)
	late := m.exchange(newVolume(o.dir))
	defer late.discard()
	o.pause()
	o.journal.say("%s: the volume is mounted", m)
	o.unnoticed = true
	m.pullAway("", late.data())
}

// rollBackOne returns the log, the store or both to an earlier moment. A member that forgets entries can make any Raft
// cluster lose them, so the member stays down until all others have these entries.
func (o *operator) rollBackOne() {
	m := o.victim()
	if m == nil {
		return
	}
	o.waitIntact()
	part := o.part()
	o.journal.say("%s: snapshot of %q", m, part)
	snapshots := m.holders(part).snapshot()
	defer snapshots.discard()
	o.pause()
	defer m.holders(part).holdDown()()
	o.journal.say("%s: stops for a rollback", m)
	o.waitAgreed(without(o.currentMembers(), m))
	o.journal.say("%s: is rolled back", m)
	m.suffer(rolledBack)
	for holder, old := range snapshots {
		holder.edit(func(v *volume) {
			for i, dir := range v.directories(part) {
				check(errors.Join(os.RemoveAll(dir), ignoreMissing(os.Rename(old.directories(part)[i], dir))))
			}
		})
	}
}

// waitAgreed waits until all members have committed, in one term, every entry that any of them has. It writes nothing,
// because the NOSPACE alarm of a stopped member stays until that member returns.
func (o *operator) waitAgreed(members []*machine) {
	o.until("the same log at all other members", func(ctx context.Context) error {
		if _, err := o.client.Get(ctx, canary); err != nil {
			return err
		}
		var term, last uint64
		for pass := range 2 {
			for _, m := range members {
				st, err := o.status(ctx, m)
				switch {
				case err != nil:
					return err
				case pass == 0:
					term, last = max(term, st.Term), max(last, st.Last)
				case st.Term != term || min(st.Commit, st.Last) < last:
					return fmt.Errorf("%s is behind", m)
				}
			}
			time.Sleep(retryPause)
		}
		return nil
	})
}

// failReads makes the log, the segments or both unreadable for a while.
func (o *operator) failReads() {
	m := o.victim()
	if m == nil {
		return
	}
	part, oneIn := o.part(), pick(o.r, 1, 10)
	m = m.holders(part).oneOf(o.r)
	o.journal.say("%s: one in %d reads of %q fails", m, oneIn, part)
	m.suffer(broken(part))
	o.unnoticed = true
	defer m.inject(diskFault{reads: true, strike: func(p *process, _ access, path string) error {
		if strings.HasPrefix(path, filepath.Join(p.disk.volume.data(), part)) && rand.IntN(oneIn) == 0 {
			return syscall.EIO
		}
		return nil
	}})()
	o.pause()
	pick(o.r, m.kill, o.pause)() // a start reads all files
	o.pause()
	o.journal.say("%s: can read again", m)
}

// damageFile flips a bit in a file of a stopped member. It may instead shorten a file, or remove it. It spares the file
// ownerName, whose damage needs an operator.
func (o *operator) damageFile() {
	m := o.victim()
	if m == nil {
		return
	}
	o.waitIntact()
	part, suffix := o.part(), pick(o.r, "", ".seg")
	o.unnoticed = true
	m.corrupted |= broken(part)
	m.suffer(m.corrupted)
	m.holders(part).oneOf(o.r).edit(func(v *volume) {
		var files []string
		for _, dir := range v.directories(part) {
			walk(dir, func(relative string, entry fs.DirEntry) error {
				if entry.Type().IsRegular() && entry.Name() != ownerName && strings.HasSuffix(relative, suffix) {
					files = append(files, v.relative(dir+relative))
				}
				return nil
			})
		}
		if len(files) == 0 {
			return
		}
		name := pick(o.r, files...)
		f := must(os.OpenFile(v.path(name), os.O_RDWR, 0))
		defer f.Close()
		kind, all := o.r.IntN(4), extents(f)
		if kind == 0 || len(all) == 0 {
			o.journal.say("%s: loses the file %s", m, name)
			check(os.Remove(f.Name()))
			return
		}
		e, b := pick(o.r, all...), make([]byte, 1)
		offset := e.offset + o.r.Int64N(e.bytes)
		if kind == 1 {
			o.journal.say("%s: the file %s ends at offset %d", m, name, offset)
			check(f.Truncate(offset))
			return
		}
		o.journal.say("%s: a bit flips in %s at offset %d", m, name, offset)
		must(f.ReadAt(b, offset))
		must(f.WriteAt([]byte{b[0] ^ 1<<o.r.IntN(8)}, offset))
	})
}
