package acceptance

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

// serverCommands returns the command line, without --data-dir, of every server that has a data directory.
func serverCommands(t *testing.T) map[string][]string {
	t.Helper()
	port, err := ports.Free(3)
	if err != nil {
		t.Fatal(err)
	}
	a, b, c := ports.Loopback(port), ports.Loopback(port+1), ports.Loopback(port+2)
	return map[string][]string{
		"member": {"member", "--listen-client-urls=http://" + a, "--advertise-client-urls=http://" + a,
			"--listen-peer-urls=https://" + b, "--initial-advertise-peer-urls=https://" + b, "--peer-auto-tls"},
		"up":         {"up", "--members=1", "--client-addr=" + a},
		"consensusd": {"consensusd", "--name=m1", "--listen=" + a, "--member=name=m1,peer=http://" + a + ",store=" + b + ",lease=" + c},
		"stored":     {"stored", "--listen=" + b, "--member-consensus=" + a},
	}
}

// createEntries creates empty files below dir, and directories for names that end in a slash.
func createEntries(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		parent, file := filepath.Split(name)
		err := os.MkdirAll(filepath.Join(dir, parent), 0o700)
		if err == nil && file != "" {
			err = os.WriteFile(filepath.Join(dir, name), nil, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// refusedUnchanged checks that a server refuses a data directory and creates nothing in it.
func refusedUnchanged(t *testing.T, dir string, args []string) string {
	t.Helper()
	list := func() (paths []string) {
		err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			paths = append(paths, path)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		return paths
	}
	before := list()
	out := runRefused(t, quartetProgram(t), append(args, "--data-dir="+dir)...)
	if after := list(); !slices.Equal(before, after) {
		t.Errorf("the directory changed from %q to %q", before, after)
	}
	return out
}

func TestEtcdDataDirectoryIsRefusedWithACommandThatMovesIt(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	quartet := quartetProgram(t)
	for name, kind := range map[string]harness.Kind{"member": harness.Compact, "up": harness.Up, "consensusd": "", "stored": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join(t.TempDir(), "etcd's data")
			if name != "member" { // a member imports a directory that has a WAL
				createEntries(t, dir, "member/wal/0000000000000000-0000000000000000.wal")
			}
			writeEtcdDB(t, filepath.Join(dir, "member", "snap", "db"), etcdPut(2, "a", "1"),
				etcdRecord{"auth", []byte("authEnabled"), []byte{1}},
				etcdRecord{"auth", []byte("authRevision"), binary.BigEndian.AppendUint64(nil, 3)},
				etcdRecord{"authUsers", []byte("root"), marshalRecord(&authpb.User{Name: []byte("root"), Roles: []string{"root"}})})
			args := serverCommands(t)[name]
			if name != "consensusd" {
				args = append(args, "--engine="+firstEngine())
			}
			out := refusedUnchanged(t, dir, args)
			command := regexp.MustCompile(`(?m)^\s*quartet (snapshot restore .*)$`).FindStringSubmatch(out)
			if command == nil {
				t.Fatalf("the message names no command:\n%s", out)
			}
			run(t, "sh", "-c", `"$0" `+command[1], quartet)
			moved := dir + ".quartet"
			if kind == "" {
				own := map[string]string{"consensusd": "consensus", "stored": "store"}[name]
				if _, err := os.Stat(filepath.Join(moved, own)); err != nil || !strings.Contains(out, ".quartet/"+own) {
					t.Errorf("the message does not name the daemon's new directory (%v):\n%s", err, out)
				}
				return
			}
			// The harness waits for an anonymous read to succeed or to be refused for its missing user.
			tg := startFresh(t, harness.Options{Kind: kind, Members: 1, Args: []string{"--data-dir=" + moved}})
			if _, err := tg.client.Put(patientContext(t), "a", "2"); !errors.Is(err, rpctypes.ErrUserEmpty) {
				t.Errorf("anonymous put after the move: %v", err)
			}
		})
	}
}

func TestDirectoryOfUnknownContentIsRefused(t *testing.T) {
	t.Parallel()
	quartetProgram(t)
	for _, c := range []struct{ server, entry string }{
		{"member", "backup.db"}, {"member", "default/member/snap/db"}, {"member", "badger/segments/MANIFEST"}, {"member", "store/notes.txt"}, {"member", "m1/consensus/EPOCH"},
		{"up", "backup.db"}, {"up", "consensus/EPOCH"}, {"up", "m1/member/snap/db"},
		{"consensusd", "backup.db"}, {"consensusd", "consensus/EPOCH"},
		{"stored", "backup.db"}, {"stored", "consensus/EPOCH"},
	} {
		t.Run(c.server+" "+c.entry, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			createEntries(t, dir, "lost+found/", c.entry)
			out := refusedUnchanged(t, dir, serverCommands(t)[c.server])
			if first, _, _ := strings.Cut(c.entry, "/"); !strings.Contains(out, first) || strings.Contains(out, "lost+found") {
				t.Errorf("the message must name %s and not lost+found: %s", first, out)
			}
		})
	}
}

func TestUpRefusesADirectoryRestoredForOtherMembers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := writeEtcdDB(t, filepath.Join(t.TempDir(), "db"), etcdPut(2, "a", "1"))
	run(t, quartetProgram(t), "snapshot", "restore", file, "--skip-hash-check", "--data-dir", dir, "--members=3")
	if out := runRefused(t, quartetProgram(t), append(serverCommands(t)["up"], "--data-dir="+dir)...); !strings.Contains(out, "--members=3") {
		t.Error(out)
	}
}

// A first start that was killed leaves some of these entries. Once a directory holds data, an
// operator may keep anything beside it.
func TestOwnDataDirectoryStarts(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	quartetProgram(t)
	member := []string{
		"lost+found/", "new_member_envs", "fixtures/peer/", "consensus/LOCK", "consensus/0000000000000001.seg.tmp", "store/temporary-1/",
		"name", "config", ".bashrc", ".pki/nssdb/cert9.db", "db/", "member/wal/", // of installers
	}
	for kind, entries := range map[harness.Kind][]string{
		harness.Compact: member,
		harness.Up:      {"lost+found/", "lock", "cluster", "m1/consensus/LOCK"},
	} {
		t.Run(string(kind), func(t *testing.T) {
			dir, ctx := t.TempDir(), patientContext(t)
			createEntries(t, dir, entries...)
			tg := startFresh(t, harness.Options{Kind: kind, Members: 1, Args: []string{"--data-dir=" + dir}})
			if _, err := tg.client.Put(ctx, "a", "1"); err != nil {
				t.Fatal(err)
			}
			if err := tg.Halt(ctx); err != nil {
				t.Fatal(err)
			}
			createEntries(t, dir, "backup.db", "member/snap/db")
			if err := tg.Launch(ctx); err != nil {
				t.Fatal(err)
			}
			if got, err := tg.client.Get(ctx, "a"); err != nil || got.Count != 1 {
				t.Errorf("get after the restart: %v, %v", got, err)
			}
		})
	}
}

func TestWALDirHoldsTheLog(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	quartet, ctx := quartetProgram(t), patientContext(t)
	root := t.TempDir()
	dir, wal := filepath.Join(root, "data"), filepath.Join(root, "wal")
	tg := startFresh(t, harness.Options{Kind: harness.Compact, Members: 1, Args: []string{"--data-dir=" + dir, "--wal-dir=" + wal}})
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	restart := func(want string) {
		t.Helper()
		must(tg.Launch(ctx))
		got, err := tg.client.Put(ctx, "a", "later", clientv3.WithPrevKV())
		must(errors.Join(err, tg.Halt(ctx)))
		segments, _ := filepath.Glob(filepath.Join(wal, "consensus", "*.seg"))
		if string(got.PrevKv.Value) != want || len(segments) == 0 {
			t.Fatalf("got %q, want %q; segments in --wal-dir: %q", got.PrevKv.Value, want, segments)
		}
	}
	_, err := tg.client.Put(ctx, "a", "saved")
	must(err)
	file := saveSnapshot(t, tg)
	must(tg.Halt(ctx))

	must(os.Rename(wal, wal+".unmounted"))
	out := refusedUnchanged(t, dir, append(serverCommands(t)["member"], "--wal-dir="+wal, "--self-heal"))
	if !strings.Contains(out, "mount its disk") {
		t.Error(out)
	}
	must(os.Rename(wal+".unmounted", wal))
	restart("saved")

	must(os.WriteFile(filepath.Join(wal, "consensus", "BEGUN"), []byte("lost"), 0o600))
	run(t, quartet, "log", "repair", "--accept-loss", "--data-dir", dir)
	restart("later")

	must(os.Rename(dir, dir+".old"))
	run(t, quartet, "snapshot", "restore", file, "--data-dir", dir, "--engine", firstEngine())
	restart("saved")
}

func TestRestoreIntoAMountPoint(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	createEntries(t, dir, "lost+found/")
	file := writeEtcdDB(t, filepath.Join(t.TempDir(), "db"), etcdPut(2, "a", "1"))
	run(t, quartetProgram(t), "snapshot", "restore", file, "--skip-hash-check", "--data-dir", dir)
}
