package acceptance

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// noResponseWithin is how long a test waits for a response that it expects to be an error.
const noResponseWithin = time.Second

// pidOf returns 0 for a process that has ended.
func pidOf(tg *target, name string) int {
	for _, p := range tg.Processes() {
		if p.Name == name {
			return p.PID
		}
	}
	return 0
}

func hasAlarm(ctx context.Context, tg *target, alarm pb.AlarmType) bool {
	ctx, cancel := context.WithTimeout(ctx, noResponseWithin)
	defer cancel()
	resp, err := tg.client.AlarmList(ctx)
	return err == nil && slices.ContainsFunc(resp.Alarms, func(a *pb.AlarmMember) bool { return a.Alarm == alarm })
}

// diskBytes returns the size of the first member's store, or 0 if it is not available.
func diskBytes(ctx context.Context, tg *target) int64 {
	ctx, cancel := context.WithTimeout(ctx, noResponseWithin)
	defer cancel()
	resp, _ := pb.NewMaintenanceClient(tg.conn).Status(ctx, &pb.StatusRequest{})
	return resp.GetDbSize()
}

// restartWithLittleMemory makes the only store of a split cluster write files after few puts, and
// serve ranges from its engine.
func restartWithLittleMemory(ctx context.Context, t *testing.T, tg *target) {
	t.Helper()
	noError(t, tg.Kill(ctx, "stored-1"))
	noError(t, tg.RestartWith("stored-1", "--engine-profile=small", "--keyspace-bytes=1048576"))
	noError(t, tg.Kill(ctx, "gatewayd-1"))
	noError(t, tg.RestartWith("gatewayd-1", "--cache-bytes=0"))
	noError(t, tg.WaitReady(ctx))
}

func TestFailedMergeLosesNoKeys(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	const keys = 55_000
	onFresh(t, harness.Options{Members: 1}, func(t *testing.T, tg *target) {
		ctx := patientContext(t)
		restartWithLittleMemory(ctx, t, tg)
		s := newScene(t, tg)
		s.ctx = ctx
		s.fillKeys(keys, 8, 1000)
		s.fillKeys(keys/20, 8, 1000) // too little garbage for the store to reclaim by itself
		allKeys := clientv3.OpGet(s.prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
		s.wantKeys("before the merge", keys, allKeys)
		s.must(&pb.CompactionRequest{Revision: s.revision(), Physical: true}) // gives Defragment a reason to rewrite segments
		// The limit on the size of files makes the store fail to create large ones.
		limit := &unix.Rlimit{Cur: 64 << 10, Max: unix.RLIM_INFINITY}
		noError(t, unix.Prlimit(pidOf(tg, "stored-1"), unix.RLIMIT_FSIZE, limit, nil))
		eventually(ctx, t, "a merge has failed", func() bool {
			_, _ = tg.client.Defragment(ctx, tg.Endpoints()[0]) // fails if the store has stopped
			return strings.Contains(tg.Log("stored-1"), "file too large") || diskBytes(ctx, tg) < keys*1000*3/4
		})
		if pidOf(tg, "stored-1") != 0 {
			noError(t, tg.Kill(ctx, "stored-1"))
		}
		noError(t, tg.Restart("stored-1"))
		noError(t, tg.WaitReady(ctx))
		s.wantKeys("after the restart", keys, allKeys)
	}, harness.Split)
}

// overwritePage writes random bytes over 4 KiB in the middle of the largest file below dir whose name
// has the suffix.
func overwritePage(t *testing.T, dir, suffix string) {
	t.Helper()
	largest, size := "", int64(0)
	noError(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err == nil && info.Size() > size && strings.HasSuffix(path, suffix) {
			largest, size = path, info.Size()
		}
		return err
	}))
	page := make([]byte, 4<<10)
	_, _ = rand.Read(page) // it never fails
	f, err := os.OpenFile(largest, os.O_WRONLY, 0)
	noError(t, err)
	_, err = f.WriteAt(page, size/2&^4095)
	noError(t, errors.Join(err, f.Close()))
}

func TestCorruptPageFencesTheStore(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	const keys = 20_000
	onFresh(t, harness.Options{Members: 1, Args: []string{"--repairs-per-day=0"}}, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		s.fillKeys(keys, 8, 256)
		noError(t, tg.Halt(s.ctx))
		overwritePage(t, filepath.Join(tg.DataDir("m1"), "store"), ".seg")
		noError(t, tg.Restart("m1"))
		eventually(s.ctx, t, "the CORRUPT alarm is raised", func() bool {
			ctx, cancel := context.WithTimeout(s.ctx, noResponseWithin)
			defer cancel()
			if resp, err := tg.client.Get(ctx, s.prefix, clientv3.WithPrefix()); err == nil && len(resp.Kvs) != keys {
				t.Fatalf("a range returned %d of %d keys", len(resp.Kvs), keys)
			}
			return hasAlarm(s.ctx, tg, pb.AlarmType_CORRUPT)
		})
		ctx, cancel := context.WithTimeout(s.ctx, noResponseWithin)
		defer cancel()
		lost := fmt.Sprintf("%s%08d", s.prefix, keys*3/4)
		absent := clientv3.Compare(clientv3.CreateRevision(lost), "=", 0)
		if resp, err := tg.client.Txn(ctx).If(absent).Then(clientv3.OpPut(lost, "again")).Commit(); err == nil {
			t.Errorf("the fenced store applied a transaction: %v", resp)
		}
	}, harness.Compact)
}

func TestScrubFindsACorruptPageOfARunningMember(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	onFresh(t, harness.Options{Members: 1, Args: []string{"--scrub-interval=50ms", "--repairs-per-day=0"}}, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		s.fillKeys(1000, 8, 256)
		s.must(&pb.CompactionRequest{Revision: s.revision(), Physical: true}) // waits for a checkpoint
		overwritePage(t, filepath.Join(tg.DataDir("m1"), "store"), ".seg")
		eventually(s.ctx, t, "the CORRUPT alarm is raised", func() bool { return hasAlarm(s.ctx, tg, pb.AlarmType_CORRUPT) })
	}, harness.Compact)
}

// TestCorruptIndexHeals also checks that quartet status reports the rebuild and the scrub.
func TestCorruptIndexHeals(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	const keys = 5000
	onFresh(t, harness.Options{Members: 1}, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		s.ctx = patientContext(t)
		s.fillKeys(keys, 8, 16)
		store := filepath.Join(tg.DataDir("m1"), "store")
		engine := firstEngine()
		index := filepath.Join(store, engine, "index")
		for name, corrupt := range map[string]func(){
			"a corrupt table": func() {
				// After another open no engine keeps the rows in its write-ahead log.
				_, err := tg.Quartet(s.ctx, "store", "verify", "--data-dir", store, "--engine", engine)
				noError(t, err)
				if engine == "badger" || engine == "pebble" {
					overwritePage(t, index, ".sst")
				} else {
					overwritePage(t, index, "")
				}
			},
			"a removed index": func() { noError(t, os.RemoveAll(index)) },
		} {
			noError(t, tg.Halt(s.ctx))
			corrupt()
			noError(t, tg.Launch(s.ctx))
			eventually(s.ctx, t, "the status shows a rebuild and a scrub after "+name, func() bool {
				out, _ := tg.Quartet(s.ctx, "status", "-w", "json", "--endpoints", tg.Endpoints()[0]) // may fail during the rebuild
				var status gatewaypb.Cluster
				if protojson.Unmarshal([]byte(out), &status) != nil {
					return false
				}
				m := status.Members[0]
				return m.IndexRebuilds == 1 && m.Scrubbed > 0 && m.Trouble == ""
			})
			s.wantKeys("after "+name, keys, clientv3.OpGet(s.prefix, clientv3.WithPrefix()))
			if hasAlarm(s.ctx, tg, pb.AlarmType_CORRUPT) {
				t.Errorf("%s raised the CORRUPT alarm", name)
			}
		}
		table, err := tg.Quartet(s.ctx, "status", "--endpoints", tg.Endpoints()[0])
		if err != nil || !regexp.MustCompile(` healthy\n\n.*SCRUBBED +REBUILDS\n.* \w+s +1\n`).MatchString(table) {
			t.Errorf("quartet status: %v\n%s", err, table)
		}
	}, harness.Compact)
}

// TestDiskFilledByAnotherFile runs a member on a file system in a mount namespace of its own.
func TestDiskFilledByAnotherFile(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	disk := t.TempDir()
	mount := []string{"unshare", "--map-root-user", "--mount", "sh", "-c", `mount -t tmpfs -o size=512m tmpfs "$0" && exec "$@"`, disk}
	if out, err := exec.Command(mount[0], append(mount[1:], "true")...).CombinedOutput(); err != nil && !inCI() {
		t.Skipf("cannot mount a file system: %v: %s", err, out)
	}
	opts := harness.Options{
		Members: 1, Args: []string{"--data-dir", filepath.Join(disk, "data")},
		Place: func(string) harness.Place { return harness.Place{Host: "127.0.0.1", Command: mount} },
	}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		s.fillKeys(1000, 8, 1000)
		filler, err := os.Create(fmt.Sprintf("/proc/%d/root%s/filler", pidOf(tg, "m1"), disk))
		noError(t, err)
		defer filler.Close()
		for block := make([]byte, 1<<20); err == nil; {
			_, err = filler.Write(block)
		}
		if !errors.Is(err, syscall.ENOSPC) {
			t.Fatal(err)
		}
		put := func() error {
			ctx, cancel := context.WithTimeout(s.ctx, noResponseWithin)
			defer cancel()
			_, err := tg.client.Put(ctx, "k", strings.Repeat("v", 3000))
			return err
		}
		eventually(s.ctx, t, "puts are refused", func() bool { return errors.Is(put(), rpctypes.ErrNoSpace) || pidOf(tg, "m1") == 0 })
		noError(t, filler.Truncate(0))
		eventually(s.ctx, t, "puts succeed again", func() bool { return put() == nil || pidOf(tg, "m1") == 0 })
		log := strings.TrimSpace(tg.Log("m1"))
		if strings.Contains(log, "goroutine ") {
			t.Errorf("the member printed a stack trace")
		}
		if last := log[strings.LastIndexByte(log, '\n')+1:]; pidOf(tg, "m1") == 0 && !strings.Contains(last, syscall.ENOSPC.Error()) {
			t.Errorf("the member ended with %q", last)
		}
	}, harness.Compact)
}
