package simulation

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/deploy/internal/restore"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// A restore crashes before one of restoreCrashOdds changes of its files, at most restoreCrashesMax times.
const restoreCrashOdds, restoreCrashesMax = 25, 4

// restoreAll saves a snapshot and takes all volumes. One member installs the snapshot as --restore-from does, with
// kills and power cuts between the steps, and the others join it. Separate daemons have no such flag.
func (o *operator) restoreAll() {
	if !o.settings.SelfHeal || o.settings.Split {
		return
	}
	o.waitIntact()
	members, temp := o.shuffled(), must(os.MkdirTemp(o.dir, "restore-"))
	defer os.RemoveAll(temp)
	m, options, restored := members[0], restore.DefaultOptions(), filepath.Join(temp, "member")
	options.Store.File, options.Store.Engine = filepath.Join(temp, "snapshot.db"), pick(o.r, o.settings.Engines...)
	options.Seed = must(restore.Membership{Name: m.name, Token: temp, PeerURLs: "http://" + m.peerAddress()}.Seed())
	options.Seed.AutoRestored = true
	o.until("a snapshot", func(context.Context) error { return o.saveSnapshot(options.Store.File) })
	_, err := options.Snapshot(context.Background(), nil, install.Targets(restored))
	check(err)

	o.journal.say("all members lose their volumes, and %s restores a snapshot", m)
	starts := o.stopAll(members)
	defer o.retireToken()()
	for _, member := range members {
		member.exchange(newVolume(o.dir)).discard()
	}
	m.backup.Store(&restored)
	defer m.backup.Store(nil)
	o.focus.Store(m)
	var crashes atomic.Int64
	defer m.inject(diskFault{strike: func(p *process, a access, path string) error {
		if p.installing.Load() && rand.IntN(restoreCrashOdds) == 0 && crashes.Add(1) <= restoreCrashesMax {
			o.journal.count("a restore crashes")
			m.crash(p, a, path, rand.IntN(2) == 0)
		}
		return nil
	}})()
	o.resume(starts)
	o.waitIntact()
}

func (o *operator) saveSnapshot(path string) error {
	ctx, cancel := context.WithTimeout(context.Background(), stopWithin)
	defer cancel()
	resp, err := o.client.SnapshotWithVersion(ctx)
	if err != nil {
		return err
	}
	defer resp.Snapshot.Close()
	content, err := io.ReadAll(resp.Snapshot)
	return errors.Join(err, os.WriteFile(path, content, 0o600))
}

// install finishes an interrupted restore, or installs the store and the log in backup if the member has no log.
func (p *process) install(backup string) error {
	p.installing.Store(true)
	defer p.installing.Store(false)
	dir := p.disk.volume.data()
	c := install.Config{FS: p.disk, Etcd: etcddir.Config{DataDir: dir}, Layout: allinone.MemberDirLayout(), SelfHeal: true, Backup: true}
	if plan, err := install.Prepare(c); err != nil || plan.State.Log {
		return err
	}
	work, err := install.Stage(p.disk, dir, install.Background)
	if err != nil {
		return err
	}
	defer work.Close()
	err = p.disk.writeTree(backup, work.Path(""))
	if err != nil {
		return err
	}
	err = install.Seal(p.disk, dir)
	if err != nil {
		return err
	}
	_, err = install.Prepare(c)
	return err
}

// writeTree copies the content of a directory to the disk, and syncs the files. Faults can strike every step.
func (d *disk) writeTree(from, to string) error {
	return filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		check(err)
		target := to + strings.TrimPrefix(path, from)
		if entry.IsDir() {
			return d.MkdirAll(target, filesys.DirMode)
		}
		return d.writeCopy(path, target)
	})
}

// writeCopy copies one file to the disk, and syncs it. The copy keeps the holes, which make up most of a new log.
func (d *disk) writeCopy(from, to string) error {
	source := must(os.Open(from))
	defer source.Close()
	target, err := d.openFile(to, os.O_CREATE)
	if err != nil {
		return err
	}
	defer target.Close()
	for _, e := range extents(source) {
		content := make([]byte, e.bytes)
		must(source.ReadAt(content, e.offset))
		_, err = target.WriteAt(content, e.offset)
		if err != nil {
			return err
		}
	}
	return errors.Join(target.Truncate(must(source.Stat()).Size()), target.Sync())
}
