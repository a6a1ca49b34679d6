package supervision

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.uber.org/zap"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/services/lib/datadir"
)

// startUnprivileged starts a process to which file modes apply, even if the test runs as root.
func startUnprivileged(t *testing.T, dir string, argv ...string) *server {
	t.Helper()
	if os.Geteuid() == 0 {
		argv = append([]string{"setpriv", "--bounding-set=-dac_override,-dac_read_search"}, argv...)
	}
	return start(t, dir, argv...)
}

// restrict sets the mode of a path until undo is called or the test ends.
func restrict(t *testing.T, path string, mode os.FileMode) (undo func()) {
	t.Helper()
	must(t, os.Chmod(path, mode))
	undo = func() { _ = os.Chmod(path, 0o700) } // the path may be gone
	t.Cleanup(undo)
	return undo
}

// restorable is a stopped single member without privileges. Its key has the value "later", and "saved" in saved.db.
type restorable struct {
	t         *testing.T
	dir, data string
	flags     []string
}

func newRestorable(t *testing.T, more ...string) *restorable {
	t.Helper()
	r := &restorable{t: t, dir: t.TempDir(), flags: append(members(t, 1, "http")[0], more...)}
	r.data = filepath.Join(r.dir, "m0.etcd")
	s := r.serve("")
	r.put("saved")
	must(t, start(t, r.dir, program, "snapshot", "save", "saved.db", "--endpoints="+clientURL(r.flags)).Wait(t.Context()))
	r.put("later")
	stop(s)
	return r
}

func (r *restorable) flag(name string) string {
	for _, flag := range r.flags {
		if value, ok := strings.CutPrefix(flag, "--"+name+"="); ok {
			return value
		}
	}
	return ""
}

// restore replaces the directory "member" with the output of etcd's restore tool.
func (r *restorable) restore() {
	r.t.Helper()
	made, member := r.t.TempDir(), filepath.Join(r.data, "member")
	must(r.t, snapshot.NewV3(zap.NewNop()).Restore(snapshot.RestoreConfig{
		SnapshotPath: filepath.Join(r.dir, "saved.db"), OutputDataDir: made, Name: "m0",
		InitialCluster: r.flag("initial-cluster"), PeerURLs: []string{r.flag("listen-peer-urls")},
	}))
	must(r.t, os.RemoveAll(member))
	must(r.t, os.Rename(filepath.Join(made, "member"), member))
	if r.flag("wal-dir") != "" {
		must(r.t, os.Rename(r.path("member/wal/"+firstWAL), filepath.Join(r.dir, r.flag("wal-dir"), firstWAL)))
	}
}

const firstWAL = "0000000000000000-0000000000000000.wal"

// importSnapshot imports a restore, and writes the value "later" again. It leaves etcd's files in place, as release 0.9.0 does.
func (r *restorable) importSnapshot() {
	r.t.Helper()
	r.restore()
	undo := r.preventMove()
	s := r.serve("saved")
	r.put("later")
	s.waitForOutput("moving etcd's outdated files aside failed")
	stop(s)
	undo()
}

// preventMove makes the move of etcd's files fail until undo is called.
func (r *restorable) preventMove() (undo func()) {
	r.t.Helper()
	work := r.path("etcd.original-unfinished")
	must(r.t, os.Mkdir(work, 0o500))
	return func() { must(r.t, os.Remove(work)) }
}

func (r *restorable) path(name string) string { return filepath.Join(r.data, name) }

func (r *restorable) wipe() {
	must(r.t, errors.Join(os.RemoveAll(r.path("store")), os.RemoveAll(r.path("consensus"))))
}

func (r *restorable) put(value string) {
	r.t.Helper()
	ctx, client := connect(r.t, r.flags)
	_, err := client.Put(ctx, "key", value)
	must(r.t, err)
}

// serve starts the member, and checks the value of its key.
func (r *restorable) serve(want string) *server {
	r.t.Helper()
	s := startUnprivileged(r.t, r.dir, member(r.flags)...)
	s.expect("READY=1")
	ctx, client := connect(r.t, r.flags)
	response, err := client.Get(ctx, "key")
	must(r.t, err)
	got := ""
	for _, kv := range response.Kvs {
		got = string(kv.Value)
	}
	if got != want {
		r.t.Fatalf("the member serves %q, want %q", got, want)
	}
	return s
}

// wantRefusal checks that a start and --print-config fail, and name the path and the remedy.
func (r *restorable) wantRefusal(path string) {
	r.t.Helper()
	for _, more := range [][]string{{"--print-config"}, nil} {
		s := startUnprivileged(r.t, r.dir, member(r.flags, more...)...)
		s.waitForOutput("change their owner")
		s.waitForOutput(filepath.Join("m0.etcd", path))
		s.expectFailure()
	}
}

func TestUnreadableRestoreIsRefused(t *testing.T) {
	t.Parallel()
	imported := func(r *restorable) { r.importSnapshot() }
	for name, c := range map[string]struct {
		before func(*restorable)
		hidden string
		flags  []string
	}{
		"over a placeholder":      {hidden: "member"},
		"database":                {hidden: "member/snap/db"},
		"with --wal-dir":          {hidden: "member", flags: []string{"--wal-dir=wal"}},
		"over imported files":     {hidden: "member", before: imported},
		"WAL of the same content": {hidden: "member/wal/" + firstWAL, before: imported},
		"new data directory":      {hidden: "member", before: func(r *restorable) { r.wipe(); must(r.t, os.Remove(r.path("etcd-import.json"))) }},
		"wiped, with --self-heal": {hidden: "member", before: func(r *restorable) { imported(r); r.wipe() }, flags: []string{"--self-heal"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRestorable(t, c.flags...)
			if c.before != nil {
				c.before(r)
			}
			r.restore()
			undo := restrict(t, r.path(c.hidden), 0)
			r.wantRefusal(c.hidden)
			undo()
			r.serve("saved")
		})
	}
}

func TestMemberStartsBesideUnreadableFilesThatItImported(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--self-heal=false", "--self-heal", "--wal-dir=wal"} {
		t.Run(flag, func(t *testing.T) {
			t.Parallel()
			r := newRestorable(t, flag)
			r.importSnapshot()
			for _, hidden := range []string{"member", "member/snap", "member/snap/db", "member/wal"} {
				undo, allowMove := restrict(t, r.path(hidden), 0), r.preventMove()
				stop(r.serve("later"))
				undo()
				allowMove()
			}
			r.serve("later")
		})
	}
}

func TestRecordOfRelease040TellsUnreadableFilesApart(t *testing.T) {
	t.Parallel()
	r := newRestorable(t)
	r.importSnapshot()
	record := r.path("etcd-import.json")
	laterFields := regexp.MustCompile(`,\s*"(database|wal|dir)Modified":\s*"\d+"`)
	must(t, os.WriteFile(record, []byte(laterFields.ReplaceAllString(read(t, record), "")), 0o600))
	undo := restrict(t, r.path("member"), 0)
	stop(r.serve("later"))
	undo()
	r.restore()
	restrict(t, r.path("member"), 0)
	r.wantRefusal("member")
}

func TestWipedMemberBesideUnreadableFilesFormsNoEmptyCluster(t *testing.T) {
	t.Parallel()
	r := newRestorable(t)
	r.importSnapshot()
	r.wipe()
	restrict(t, r.path("member"), 0)
	r.wantRefusal("member")
	startUnprivileged(t, r.dir, member(r.flags, "--self-heal")...).waitForOutput("holds etcd's data without the writes since the import")
}

func TestUnreadableDirectoriesOfOthersPreventNoStart(t *testing.T) {
	t.Parallel()
	client := func() string { return "--client-addr=" + ports.Loopback(freePorts(t, 1)) }
	inData := slices.Concat(members(t, 1, "http")[0], []string{"--data-dir=data"})
	for name, argv := range map[string][]string{
		"member":           member(inData),
		"--wal-dir":        member(inData, "--wal-dir=wal"),
		"--restore-from":   member(inData, "--self-heal", "--restore-from=backups"),
		"separate daemons": {program, "up", "--split", "--members=1", "--data-dir=data", client()},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for _, volume := range []string{"data", "wal", "backups"} {
				must(t, os.MkdirAll(filepath.Join(dir, volume, "lost+found"), 0o700))
				restrict(t, filepath.Join(dir, volume, "lost+found"), 0)
			}
			restrict(t, dir, 0o100)
			for range 2 {
				s := startUnprivileged(t, dir, argv...)
				s.expect("READY=1")
				stop(s)
			}
		})
	}
}

func TestLaterStartMovesEtcdsFilesAside(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--self-heal=false", "--wal-dir=wal"} {
		t.Run(flag, func(t *testing.T) {
			t.Parallel()
			r := newRestorable(t, flag)
			r.importSnapshot()
			s := r.serve("later")
			s.waitForOutput("moved etcd's outdated files aside")
			stop(s)
			moved, err := filepath.Glob(r.path("etcd.original-*/member/wal/" + firstWAL))
			if err != nil || len(moved) != 1 || !datadir.HasPlaceholder(r.data) {
				t.Errorf("the WAL has moved to %q (%v), or the placeholder is missing", moved, err)
			}
			stop(r.serve("later"))
			r.wipe()
			must(t, os.RemoveAll(filepath.Join(r.dir, "wal")))
			startUnprivileged(t, r.dir, member(r.flags)...).waitForOutput("holds etcd's data without the writes since the import")
		})
	}
}
