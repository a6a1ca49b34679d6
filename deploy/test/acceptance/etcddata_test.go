package acceptance

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	"go.uber.org/zap"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/etcdutl/v3/snapshot"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// walAhead keeps etcd from committing its database, so that a kill leaves the last writes in the WAL alone.
var walAhead = []string{"--backend-batch-interval=1h", "--backend-batch-limit=100000000"}

// swap is an etcd cluster whose members can be started with either program.
type swap struct {
	*target
	t             *testing.T
	etcd, quartet string
}

// onEtcd runs a test of the group Etcd in parallel, on a new cluster of each etcd release.
func onEtcd(t *testing.T, opts harness.Options, test func(*testing.T, *swap)) {
	requireTargets(t, harness.Compact)
	t.Parallel()
	for _, kind := range []harness.Kind{harness.Etcd34, harness.Etcd37} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			s := &swap{t: t, quartet: filepath.Join(t.TempDir(), "etcd")}
			s.must(os.Symlink(quartetProgram(t), s.quartet))
			var err error
			s.etcd, err = current.bins.Of(t.Context(), kind)
			s.must(err)
			opts := opts
			opts.Kind = kind
			s.target = startFresh(t, opts)
			test(t, s)
		})
	}
}

func (s *swap) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *swap) kill(members ...string) {
	s.t.Helper()
	for _, name := range members {
		s.must(s.Kill(s.t.Context(), name))
	}
}

// start starts members with a program and waits until they serve.
func (s *swap) start(program string, members ...string) {
	s.t.Helper()
	for _, name := range members {
		s.must(s.RestartAs(name, program))
	}
	s.waitServes(members...)
}

// waitServes waits until each of the members responds to a linearizable read.
func (s *swap) waitServes(members ...string) {
	s.t.Helper()
	ctx := testContext(s.t)
	for _, m := range s.Members() {
		for slices.Contains(members, m.Name) {
			conn, err := dial(m.Endpoint)
			s.must(err)
			try, cancel := context.WithTimeout(ctx, time.Second)
			_, err = pb.NewKVClient(conn).Range(try, &pb.RangeRequest{Key: []byte("k")})
			cancel()
			s.must(conn.Close())
			if err == nil {
				break
			}
			if ctx.Err() != nil {
				s.t.Fatalf("%s does not serve: %v", m.Name, err)
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
}

func (s *swap) put(key, value string) {
	s.t.Helper()
	_, err := s.client.Put(testContext(s.t), key, value)
	s.must(err)
}

func (s *swap) wantValue(key, want string) {
	s.t.Helper()
	got, err := s.client.Get(testContext(s.t), key)
	s.must(err)
	if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != want {
		s.t.Errorf("get %s: %v, want %q", key, got.Kvs, want)
	}
}

// identity returns the cluster ID and the members, and the Raft term.
func (s *swap) identity() (string, uint64) {
	s.t.Helper()
	list, err := s.client.MemberList(testContext(s.t))
	s.must(err)
	members := map[uint64]string{}
	for _, m := range list.Members {
		members[m.ID] = fmt.Sprint(m.Name, m.PeerURLs, m.ClientURLs, m.IsLearner)
	}
	return fmt.Sprintf("%x %v", list.Header.ClusterId, members), list.Header.RaftTerm
}

// etcdFiles returns the checksum of each file in a data directory of etcd.
func (s *swap) etcdFiles(dir string) map[string][sha256.Size]byte {
	s.t.Helper()
	sums := map[string][sha256.Size]byte{}
	s.must(fs.WalkDir(os.DirFS(dir), "member", func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		content, err := os.ReadFile(filepath.Join(dir, path))
		sums[path] = sha256.Sum256(content)
		return err
	}))
	return sums
}

// originals returns the directories to which a member has moved etcd's files.
func (s *swap) originals(member string) []string {
	s.t.Helper()
	dirs, err := filepath.Glob(filepath.Join(s.DataDir(member), "etcd.original-2*"))
	s.must(err)
	return dirs
}

// waitMoved waits until a member has moved etcd's files to a directory that is not among the known ones, and returns it.
func (s *swap) waitMoved(member string, known ...string) string {
	s.t.Helper()
	for ctx := testContext(s.t); ; time.Sleep(10 * time.Millisecond) {
		for _, dir := range s.originals(member) {
			if !slices.Contains(known, dir) {
				return dir
			}
		}
		s.must(ctx.Err())
	}
}

// moveBack returns the files of etcd that a stopped member has moved to dir.
func (s *swap) moveBack(member, dir string) {
	s.t.Helper()
	s.must(os.RemoveAll(filepath.Join(s.DataDir(member), "placeholder.id"))) // as if the files had never moved
	files := filepath.Join(s.DataDir(member), "member")
	s.must(errors.Join(os.RemoveAll(files), os.Rename(filepath.Join(dir, "member"), files), os.Remove(dir)))
}

// waitAllStarted waits until every member knows the Raft logs of all members.
func (s *swap) waitAllStarted() {
	s.t.Helper()
	ctx := testContext(s.t)
	for _, m := range s.Members() {
		conn, err := dial(m.Peer)
		s.must(err)
		for started := false; !started; time.Sleep(10 * time.Millisecond) {
			st, err := consensuspb.NewConsensusClient(conn).GetStatus(ctx, &consensuspb.GetStatusRequest{})
			s.must(err)
			started = !slices.ContainsFunc(st.Members, func(m *consensuspb.Member) bool { return m.Log == 0 })
		}
		s.must(conn.Close())
	}
}

// restoreWithEtcd replaces etcd's files of a member with those that the restore tool of the release makes.
func (s *swap) restoreWithEtcd(file string, member harness.Member, members []harness.Member) {
	s.t.Helper()
	var rows []string
	for _, m := range members {
		rows = append(rows, m.Name+"=http://"+m.Peer)
	}
	made, peer, cluster := filepath.Join(s.t.TempDir(), "restored"), "http://"+member.Peer, strings.Join(rows, ",")
	if s.Kind() == harness.Etcd34 { // its database keeps the members of the snapshot
		run(s.t, "etcdctl", "snapshot", "restore", file, "--data-dir="+made, "--name="+member.Name, "--initial-cluster="+cluster,
			"--initial-advertise-peer-urls="+peer, "--initial-cluster-token=harness")
	} else {
		s.must(snapshot.NewV3(zap.NewNop()).Restore(snapshot.RestoreConfig{
			SnapshotPath: file, OutputDataDir: made, Name: member.Name, InitialCluster: cluster, PeerURLs: []string{peer},
			InitialClusterToken: "harness", RevisionBump: 1000, MarkCompacted: true,
		}))
	}
	files := filepath.Join(s.DataDir(member.Name), "member")
	s.must(os.RemoveAll(files))
	s.must(os.Rename(filepath.Join(made, "member"), files))
}

// refusal starts Quartet on the directory of m1, and returns its error message.
func (s *swap) refusal() string {
	s.t.Helper()
	return runRefused(s.t, s.quartet, append(serverCommands(s.t)["member"][1:], "--data-dir="+s.DataDir("m1"))...)
}

func TestEtcdDataOfAKilledMember(t *testing.T) {
	tier.Etcd.Require(t)
	onEtcd(t, harness.Options{Members: 1, Args: walAhead}, func(t *testing.T, s *swap) {
		ctx := patientContext(t)
		f := furnish(t, s.target)
		_, err := s.client.UserAdd(ctx, "root", "root's")
		s.must(err)
		_, err = s.client.UserGrantRole(ctx, "root", "root")
		s.must(err)
		s.put("last", "1")
		f.now, f.revision = contents(t, s.target, 0)
		identity, term := s.identity()
		s.kill("m1")
		db, err := snapshot.NewV3(zap.NewNop()).Status(filepath.Join(s.DataDir("m1"), "member", "snap", "db"))
		if err != nil || db.Revision >= f.revision {
			t.Fatalf("the WAL is not ahead of the database: revision %d of %d, %v", db.Revision, f.revision, err)
		}
		files := s.etcdFiles(s.DataDir("m1"))

		s.start(s.quartet, "m1")
		f.check(t, s.target, f.revision)
		if got, gotTerm := s.identity(); got != identity || gotTerm < term {
			t.Errorf("the cluster is %s in term %d, and was %s in term %d", got, gotTerm, identity, term)
		}
		s.kill("m1")
		s.start(s.quartet, "m1")
		s.wantValue("new", "1")
		_, err = s.client.AuthEnable(ctx)
		s.must(err)
		if _, err := s.client.Authenticate(ctx, "root", "root's"); err != nil {
			t.Errorf("the password of a user that was added just before the kill: %v", err)
		}
		if !maps.Equal(files, s.etcdFiles(s.waitMoved("m1"))) {
			t.Error("etcd's files have changed")
		}
		if log := s.Log("m1"); !strings.Contains(log, "To go back to etcd") {
			t.Errorf("the log does not say how to go back:\n%s", log)
		}
	})
}

// A WAL also holds the requests that etcd refused when it applied them.
func TestEtcdDataKeepsRefusedWritesOut(t *testing.T) {
	tier.Etcd.Require(t)
	onEtcd(t, harness.Options{Members: 1, Args: walAhead}, func(t *testing.T, s *swap) {
		for _, args := range []string{"user add root:a", "user add ann:b", "role add r", "role grant-permission r readwrite mine", "user grant-role ann r", "auth enable"} {
			_, err := s.Etcdctl(t.Context(), strings.Fields(args)...)
			s.must(err)
		}
		_, err := s.Etcdctl(t.Context(), "--user=ann:b", "put", "mine", "allowed")
		s.must(err)
		if _, err := s.Etcdctl(t.Context(), "--user=ann:b", "put", "other", "refused"); err == nil {
			t.Fatal("etcd allowed the put")
		}
		s.kill("m1")
		s.must(s.RestartAs("m1", s.quartet))
		if _, err := s.client.Get(testContext(t), "mine"); !errors.Is(err, rpctypes.ErrUserEmpty) {
			t.Errorf("anonymous get: %v", err)
		}
		if out, err := s.Etcdctl(t.Context(), "--user=root:a", "get", "--prefix", ""); err != nil || strings.TrimSpace(out) != "mine\nallowed" {
			t.Errorf("the keys are %q, %v", out, err)
		}
	})
}

func TestEtcdDataOfMembersThatAreNotEquallyFar(t *testing.T) {
	tier.Etcd.Require(t)
	onEtcd(t, harness.Options{Args: append([]string{"--snapshot-count=50", "--strict-reconfig-check=false"}, walAhead...)}, func(t *testing.T, s *swap) {
		ctx := patientContext(t)
		s.put("early", "1")
		s.kill("m1")
		s.client.SetEndpoints(s.Endpoints()[1:]...)
		s.waitServes("m2", "m3")
		// m1 never learns of this learner, which is never started.
		_, err := s.client.MemberAddAsLearner(ctx, []string{"http://127.0.0.1:1"})
		s.must(err)
		s.put("after the change", "1")
		identity, _ := s.identity()

		var acknowledged sync.Map
		var count atomic.Int64
		var writers sync.WaitGroup
		load, stop := context.WithCancel(ctx)
		for w := range 8 {
			writers.Go(func() {
				for i := 0; load.Err() == nil; i++ {
					key := fmt.Sprintf("load/%d/%d", w, i)
					if put, err := s.client.Put(load, key, "v"); err == nil {
						acknowledged.Store(key, put.Header.Revision)
						count.Add(1)
					}
				}
			})
		}
		for count.Load() < 300 && ctx.Err() == nil {
			time.Sleep(time.Millisecond)
		}
		s.kill("m2", "m3")
		stop()
		writers.Wait()

		s.start(s.quartet, "m1", "m2")
		s.client.SetEndpoints(s.Endpoints()[0])
		got, err := s.client.Get(ctx, "load/", clientv3.WithPrefix())
		s.must(err)
		for _, kv := range got.Kvs {
			if acknowledged.CompareAndDelete(string(kv.Key), kv.ModRevision) {
				count.Add(-1)
			}
		}
		if count.Load() != 0 {
			t.Errorf("%d acknowledged writes are missing or have another revision", count.Load())
		}
		if got, _ := s.identity(); got != identity {
			t.Errorf("before m3 has started, the cluster is %s, and was %s", got, identity)
		}
		s.put("late", "1")
		s.start(s.quartet, "m3")
		s.client.SetEndpoints(s.Endpoints()...)
		hashesAgree(t, s.target)
		if got, _ := s.identity(); got != identity {
			t.Errorf("the cluster is %s, and was %s", got, identity)
		}
		s.kill("m1", "m2", "m3")
		s.start(s.quartet, "m1", "m3")
		s.wantValue("late", "1")
	})
}

func TestEtcdDataOfTheOnlySurvivor(t *testing.T) {
	tier.Etcd.Require(t)
	onEtcd(t, harness.Options{}, func(t *testing.T, s *swap) {
		s.put("k", "v")
		hashesAgree(t, s.target)
		s.kill("m1", "m2", "m3")
		// The first start waits for a quorum, and leaves an unfinished import.
		s.must(s.RestartAs("m1", s.quartet))
		for ctx := testContext(t); ; time.Sleep(10 * time.Millisecond) {
			if _, err := os.Stat(filepath.Join(s.DataDir("m1"), "etcd-import.json")); err == nil {
				break
			}
			s.must(ctx.Err())
		}
		s.must(s.Terminate(t.Context(), "m1"))
		s.must(s.RestartWith("m1", "--force-new-cluster"))
		s.waitServes("m1")
		s.wantValue("k", "v")
		if list, err := s.client.MemberList(testContext(t)); err != nil || len(list.Members) != 1 {
			t.Errorf("members: %v, %v", list, err)
		}
	})
}

func TestEtcdDataIsRefusedWhileEtcdRunsAndAfterItRanAgain(t *testing.T) {
	tier.Etcd.Require(t)
	onEtcd(t, harness.Options{Members: 1}, func(t *testing.T, s *swap) {
		s.put("k", "etcd")
		if out := s.refusal(); !strings.Contains(out, "etcd still runs") {
			t.Errorf("beside a running etcd: %s", out)
		}
		check := func(want string) {
			if out := run(t, s.quartet, "--data-dir="+s.DataDir("m1"), "--print-config"); !strings.Contains(out, want) {
				t.Errorf("--print-config does not say %q:\n%s", want, out)
			}
		}
		check("etcd is running")
		s.kill("m1")
		check("the first start imports")
		s.start(s.quartet, "m1")
		s.put("k", "quartet")
		original := s.waitMoved("m1")
		s.kill("m1")
		s.must(s.RestartAs("m1", s.etcd))
		if err := s.WaitReady(testContext(t)); err == nil || !strings.Contains(s.Log("m1"), "invalid database") {
			t.Fatalf("etcd has started after the swap: %v", err)
		}
		s.moveBack("m1", original)
		s.start(s.etcd, "m1")
		s.wantValue("k", "etcd")
		s.put("k", "etcd again")
		s.kill("m1")
		if out := s.refusal(); !strings.Contains(out, "since Quartet last ran") {
			t.Fatalf("after etcd ran again: %s", out)
		}
		for _, name := range []string{"consensus", "store"} { // as the message advises
			s.must(os.RemoveAll(filepath.Join(s.DataDir("m1"), name)))
		}
		s.start(s.quartet, "m1")
		s.wantValue("k", "etcd again")
	})
}

func TestEtcdDataReplacesThePlaceholder(t *testing.T) {
	tier.Etcd.Require(t)
	onEtcd(t, harness.Options{Members: 1}, func(t *testing.T, s *swap) {
		s.put("k", "saved")
		file := saveSnapshot(t, s.target)
		s.must(s.Wipe(t.Context(), "m1"))
		s.start(s.quartet, "m1")
		s.kill("m1")
		// Without the placeholder, etcd would serve an empty keyspace.
		s.must(s.RestartAs("m1", s.etcd))
		if err := s.WaitReady(testContext(t)); err == nil || !strings.Contains(s.Log("m1"), "invalid database") {
			t.Fatalf("etcd has not refused the placeholder: %v", err)
		}
		s.restoreWithEtcd(file, s.Members()[0], s.Members())
		s.start(s.quartet, "m1")
		s.wantValue("k", "saved")
	})
}

// Restore scripts often replace only the directory "member".
func TestEtcdDataThatARestoreScriptPutsInPlace(t *testing.T) {
	tier.Etcd.Require(t)
	onEtcd(t, harness.Options{}, func(t *testing.T, s *swap) {
		s.put("k", "saved")
		hashesAgree(t, s.target)
		file := saveSnapshot(t, s.target)
		s.kill("m1", "m2", "m3")
		s.client.SetEndpoints(s.Endpoints()[0])
		dir := s.DataDir("m1")
		var moved []string
		for i := range 4 { // each restore makes the same bytes
			s.restoreWithEtcd(file, s.Members()[0], s.Members()[:1])
			if i >= 2 && s.Kind() != harness.Etcd34 { // the tool of etcd 3.8 writes no snapshot file
				snaps, err := filepath.Glob(filepath.Join(dir, "member", "snap", "*.snap"))
				s.must(errors.Join(err, os.Remove(snaps[0])))
			}
			s.start(s.quartet, "m1")
			s.wantValue("k", "saved")
			s.put("k", "later")
			moved = append(moved, s.waitMoved("m1", moved...))
			s.kill("m1")
		}
		if kept, _ := filepath.Glob(filepath.Join(dir, "etcd-import.replaced-*", "store")); len(kept) != 3 {
			t.Errorf("the replaced stores are %q, want three", kept)
		}
		// Release 0.9.0 left the files in place. Neither a missing WAL, nor a change of the database alone, nor the new
		// modification times of a copy are a restore.
		s.moveBack("m1", moved[3])
		wal := filepath.Join(dir, "member", "wal")
		for _, change := range []func() error{
			func() error { return os.Rename(wal, dir+".wal") },
			func() error {
				return errors.Join(os.Rename(dir+".wal", wal), os.Chtimes(filepath.Join(dir, "member", "snap", "db"), time.Now(), time.Now()))
			},
			func() error { return errors.Join(os.Rename(dir, dir+".old"), os.CopyFS(dir, os.DirFS(dir+".old"))) },
		} {
			s.must(change())
			s.start(s.quartet, "m1")
			s.wantValue("k", "later")
			original := s.waitMoved("m1", moved[:3]...)
			s.kill("m1")
			s.moveBack("m1", original)
		}
		db, err := bbolt.Open(filepath.Join(dir, "member", "snap", "db"), 0o600, nil)
		s.must(err)
		s.must(errors.Join(db.Update(func(*bbolt.Tx) error { return nil }), db.Close()))
		if out := s.refusal(); !strings.Contains(out, "since Quartet last ran") {
			t.Errorf("after a tool wrote to the database: %s", out)
		}
	})
}

// The restored cluster has the IDs of the one whose members still run.
func TestEtcdDataRestoredOneMemberAtATime(t *testing.T) {
	tier.Etcd.Require(t)
	onEtcd(t, harness.Options{}, func(t *testing.T, s *swap) {
		s.put("k", "saved")
		hashesAgree(t, s.target)
		file := saveSnapshot(t, s.target)
		s.kill("m1", "m2", "m3")
		s.start(s.quartet, "m1", "m2", "m3")
		s.put("k", "later")
		s.waitAllStarted()
		for _, m := range s.Members() {
			s.waitMoved(m.Name)
		}
		for _, m := range s.Members() {
			s.kill(m.Name)
			s.restoreWithEtcd(file, m, s.Members())
			imports := strings.Count(s.Log(m.Name), "importing it")
			s.must(s.Restart(m.Name))
			for ctx := testContext(t); strings.Count(s.Log(m.Name), "importing it") == imports; time.Sleep(10 * time.Millisecond) {
				s.must(ctx.Err())
			}
		}
		s.waitServes("m1", "m2", "m3")
		s.wantValue("k", "saved")
	})
}

func TestEtcdDataOfACorruptMemberDoesNotBlockTheOthers(t *testing.T) {
	tier.Etcd.Require(t)
	onEtcd(t, harness.Options{}, func(t *testing.T, s *swap) {
		s.put("k", "v")
		hashesAgree(t, s.target)
		s.must(s.Halt(t.Context()))
		db, err := bbolt.Open(filepath.Join(s.DataDir("m1"), "member", "snap", "db"), 0o600, nil)
		s.must(err)
		s.must(errors.Join(db.Update(func(tx *bbolt.Tx) error {
			return tx.Bucket([]byte("key")).Put(etcdRevision(2), []byte("\xff\xff"))
		}), db.Close()))
		// The member fails before it needs a peer, so no peer can have voted for it.
		if out := s.refusal(); !strings.Contains(out, "not an intact") {
			t.Errorf("the corrupt member: %s", out)
		}
		s.start(s.quartet, "m2", "m3")
		s.wantValue("k", "v")
	})
}

// etcd 3.4.23 permits this transaction and etcd 3.7 refuses it. The WAL does not say which release wrote it.
func TestEtcdDataWithAWriteThatOnlySomeReleasesPermit(t *testing.T) {
	tier.Etcd.Require(t)
	onEtcd(t, harness.Options{Members: 1, Args: walAhead}, func(t *testing.T, s *swap) {
		for _, args := range []string{"user add root:a", "user add ann:b", "role add r", "role grant-permission r write mine", "user grant-role ann r", "auth enable"} {
			_, err := s.Etcdctl(t.Context(), strings.Fields(args)...)
			s.must(err)
		}
		ann, err := clientv3.New(clientv3.Config{Endpoints: s.Endpoints(), Username: "ann", Password: "b", Logger: zap.NewNop()})
		s.must(err)
		defer ann.Close()
		if _, err = ann.Txn(testContext(t)).Then(clientv3.OpPut("mine", "1", clientv3.WithPrevKV())).Commit(); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			s.must(err)
		}
		s.kill("m1")
		if out := s.refusal(); !strings.Contains(out, "start etcd once") {
			t.Fatal(out)
		}
		s.must(s.RestartAs("m1", s.etcd))
		want, err := ann.Put(testContext(t), "mine", "2")
		s.must(err)
		s.must(s.Terminate(t.Context(), "m1"))
		s.must(s.RestartAs("m1", s.quartet))
		if got, err := ann.Put(testContext(t), "mine", "3"); err != nil || got.Header.Revision != want.Header.Revision+1 {
			t.Errorf("put: %v, %v; want the revision after %d", got, err, want.Header.Revision)
		}
	})
}

func TestEtcdDataGoesBackBySnapshot(t *testing.T) {
	tier.Etcd.Require(t)
	onEtcd(t, harness.Options{Members: 1}, func(t *testing.T, s *swap) {
		s.kill("m1")
		s.start(s.quartet, "m1")
		s.put("k", "quartet")
		file := saveSnapshot(t, s.target)
		s.kill("m1")
		s.restoreWithEtcd(file, s.Members()[0], s.Members()[:1])
		s.start(s.etcd, "m1")
		s.wantValue("k", "quartet")
	})
}

// The source serves clients while its store is still the only one with the data.
func TestEtcdDataStaysUntilAQuorumHasIt(t *testing.T) {
	tier.Etcd.Require(t)
	onEtcd(t, harness.Options{}, func(t *testing.T, s *swap) {
		const transferMin = 6 * time.Second // for 8 MiB at 1 MiB/s, less the first burst
		incompressible := make([]byte, 1<<20)
		for i := range 8 {
			_, err := rand.Read(incompressible)
			s.must(err)
			s.put(fmt.Sprint("large", i), string(incompressible))
		}
		hashesAgree(t, s.target)
		s.kill("m1", "m2", "m3")
		slow := filepath.Join(t.TempDir(), "slow")
		s.must(os.WriteFile(slow, []byte("#!/bin/sh\nexec "+s.quartet+` "$@" --export-bytes-per-second=1MiB`), 0o700))
		started := time.Now()
		s.start(slow, "m1", "m2")
		for len(s.originals("m1"))+len(s.originals("m2")) == 0 && time.Since(started) < transferMin {
			time.Sleep(10 * time.Millisecond)
		}
		if took := time.Since(started); took < transferMin {
			t.Errorf("etcd's files have moved after %v, during the state transfer", took)
		}
		s.waitMoved("m1")
		s.waitMoved("m2")
	})
}
