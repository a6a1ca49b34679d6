package simulation

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// The actions in this file destroy data of one member. The cluster must lose nothing.

// victim chooses a member whose data the others can replace, or returns nil. It does not wait for the member itself,
// whose last repair may still be running.
func (o *operator) victim() *machine {
	members := o.currentMembers()
	if len(members) < 3 || !o.settings.SelfHeal {
		return nil
	}
	m := pick(o.r, members...)
	o.waitReady(without(members, m))
	o.focus.Store(m)
	return m
}

// part returns a subdirectory of a member's data directory, or "" for all of it.
func (o *operator) part() string { return pick(o.r, "", "", "consensus", "store") }

// wipe removes the log, the store or both. The member may start with a list that lacks members, if its flags forbid a
// new cluster.
func (o *operator) wipe() {
	m := o.victim()
	if m == nil {
		return
	}
	part, outdated := o.part(), o.r.IntN(3) == 0
	o.journal.say("%s: loses the directory %q", m, part)
	if outdated {
		listed := append(without(o.shuffled(), m)[:o.r.IntN(2)], m)
		o.journal.say("%s: lists only %v", m, listed)
		m.configure(listed, true)
	}
	m.edit(func(dir string) { check(errors.Join(os.RemoveAll(filepath.Join(dir, part)), os.MkdirAll(dir, 0o700))) })
	if outdated {
		o.pause()
		o.pause()
		o.journal.say("%s: restarts with the current member list", m)
		m.configure(nil, false)
		m.stop()
	}
}

// mountLate starts a member on an empty directory, and later puts its volume in that place.
func (o *operator) mountLate() {
	m := o.victim()
	if m == nil {
		return
	}
	o.journal.say("%s: starts without its volume", m)
	late := m.exchange(newVolume(o.dir))
	defer late.discard()
	o.pause()
	o.journal.say("%s: the volume is mounted", m)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.led.Store(0)
	v := m.volume
	v.mu.Lock()
	defer v.mu.Unlock()
	v.commitLocked()
	clear(v.unsynced)
	if m.process != nil {
		for f := range m.process.disk.open {
			f.path = "covered/" + f.path
		}
	}
	check(errors.Join(os.Rename(v.data(), late.path("covered")), os.Rename(late.data(), v.data())))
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
	old := m.snapshot()
	defer old.discard()
	o.pause()
	defer m.hold()()
	m.kill()
	o.journal.say("%s: stops for a rollback", m)
	o.waitAgreed(without(o.currentMembers(), m))
	o.journal.say("%s: is rolled back", m)
	m.edit(func(dir string) {
		check(errors.Join(os.RemoveAll(filepath.Join(dir, part)), os.Rename(filepath.Join(old.data(), part), filepath.Join(dir, part))))
	})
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

// flipBit changes one bit in any file of a stopped member.
func (o *operator) flipBit() {
	m := o.victim()
	if m == nil {
		return
	}
	o.waitIntact()
	o.damaged = true
	m.edit(func(dir string) {
		var files []string
		walk(dir, func(relative string, entry fs.DirEntry) error {
			if !entry.IsDir() {
				files = append(files, relative)
			}
			return nil
		})
		name := pick(o.r, files...)
		f := must(os.OpenFile(dir+name, os.O_RDWR, 0))
		defer f.Close()
		if all := extents(f); len(all) > 0 {
			e, b := pick(o.r, all...), make([]byte, 1)
			offset := e.offset + o.r.Int64N(e.bytes)
			must(f.ReadAt(b, offset))
			must(f.WriteAt([]byte{b[0] ^ 1<<o.r.IntN(8)}, offset))
			o.journal.say("%s: a bit flips in %s at offset %d", m, name, offset)
		}
	})
}
