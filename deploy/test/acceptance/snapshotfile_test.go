package acceptance

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// etcdRecord is one key and value in a bucket of etcd's bbolt database.
type etcdRecord struct {
	bucket     string
	key, value []byte
}

func etcdRevision(main int64) []byte {
	return append(binary.BigEndian.AppendUint64(nil, uint64(main)), "_\x00\x00\x00\x00\x00\x00\x00\x00"...)
}

func etcdPut(revision int64, key, value string) etcdRecord {
	kv := &mvccpb.KeyValue{Key: []byte(key), Value: []byte(value), CreateRevision: revision, ModRevision: revision, Version: 1}
	return etcdRecord{"key", etcdRevision(revision), marshalRecord(kv)}
}

func marshalRecord(m proto.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return b
}

// writeEtcdDB writes a database like member/snap/db of etcd. It has no trailing checksum.
func writeEtcdDB(t *testing.T, path string, records ...etcdRecord) string {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		for _, name := range []string{"key", "meta", "lease", "auth", "authUsers", "authRoles"} {
			if _, err := tx.CreateBucket([]byte(name)); err != nil {
				return err
			}
		}
		for _, r := range records {
			b, err := tx.CreateBucketIfNotExists([]byte(r.bucket))
			if err != nil {
				return err
			}
			if err := b.Put(r.key, r.value); err != nil {
				return err
			}
		}
		return nil
	})
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
	return path
}

// quartetProgram returns the quartet binary. It skips the test unless compact mode is a target.
func quartetProgram(t *testing.T) string {
	t.Helper()
	requireTargets(t, harness.Compact)
	program, err := current.bins.Of(t.Context(), harness.Compact)
	if err != nil {
		t.Fatal(err)
	}
	return program
}

// runRefused runs a command that must exit with an error message and without a stack trace.
func runRefused(t *testing.T, program string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testWithin/2)
	defer cancel()
	out, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
	if err == nil || ctx.Err() != nil || bytes.Contains(out, []byte("goroutine ")) {
		t.Fatalf("quartet %s: want an error message, got %v\n%.600s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// startRestored restores a snapshot and starts a single member on the result.
func startRestored(t *testing.T, file string, flags ...string) *target {
	t.Helper()
	dir := t.TempDir()
	args := []string{"snapshot", "restore", file, "--data-dir", filepath.Join(dir, "data", "m1")}
	if *engineFlag != "" {
		args = append(args, "--engine", firstEngine())
	}
	run(t, quartetProgram(t), append(args, flags...)...)
	return startFresh(t, harness.Options{Kind: harness.Compact, Members: 1, Dir: dir})
}

func saveSnapshot(t *testing.T, tg *target) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "saved.db")
	run(t, quartetProgram(t), "snapshot", "save", file, "--endpoints", tg.Endpoints()[0])
	return file
}

func TestRestoreFindsTheRevisionThatEtcdFinds(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	scheduled := func(r int64) etcdRecord { return etcdRecord{"meta", []byte("scheduledCompactRev"), etcdRevision(r)} }
	finished := func(r int64) etcdRecord { return etcdRecord{"meta", []byte("finishedCompactRev"), etcdRevision(r)} }
	// `etcdutl snapshot restore --bump-revision=1000 --mark-compacted` adds this record.
	bumped := etcdRecord{"key", etcdRevision(1002), []byte{}}
	for name, c := range map[string]struct {
		records           []etcdRecord
		revision, compact int64
		keys              int64
	}{
		"bumped":                     {[]etcdRecord{etcdPut(2, "a", "1"), bumped, scheduled(1002)}, 1002, 1002, 1},
		"bumped, then written":       {[]etcdRecord{etcdPut(2, "a", "1"), bumped, scheduled(1002), finished(1002), etcdPut(1003, "b", "2")}, 1003, 1002, 2},
		"last delete compacted away": {[]etcdRecord{etcdPut(2, "a", "1"), scheduled(5), finished(5)}, 5, 5, 1},
		"key named like Quartet's placeholder": {
			[]etcdRecord{etcdPut(2, "a", "1"), scheduled(2), finished(2), etcdPut(3, "\x00quartet", "2")}, 3, 2, 2,
		},
	} {
		t.Run(name, func(t *testing.T) {
			check := func(tg *target) {
				t.Helper()
				ctx := patientContext(t)
				all, err := tg.client.Get(ctx, "\x00", clientv3.WithFromKey())
				if err != nil || all.Header.Revision != c.revision || all.Count != c.keys {
					t.Fatalf("got %v, %v; want %d keys at revision %d", all, err, c.keys, c.revision)
				}
				if old, err := tg.client.Get(ctx, "a", clientv3.WithRev(c.compact)); err != nil || old.Count != 1 {
					t.Errorf("get at the compact revision: %v, %v", old, err)
				}
				if _, err := tg.client.Get(ctx, "a", clientv3.WithRev(c.compact-1)); !errors.Is(err, rpctypes.ErrCompacted) {
					t.Errorf("get below the compact revision: %v", err)
				}
			}
			file := writeEtcdDB(t, filepath.Join(t.TempDir(), "db"), c.records...)
			first := startRestored(t, file, "--skip-hash-check", "--bump-revision=0")
			check(first)
			second := startRestored(t, saveSnapshot(t, first), "--bump-revision=0")
			check(second)
			if put, err := second.client.Put(patientContext(t), "new", "1"); err != nil || put.Header.Revision != c.revision+1 {
				t.Errorf("put: %v, %v; want revision %d", put, err, c.revision+1)
			}
		})
	}
}

func TestCorruptSnapshotWithoutChecksumIsRefused(t *testing.T) {
	t.Parallel()
	quartet := quartetProgram(t)
	var records []etcdRecord
	for i := range int64(300) {
		records = append(records, etcdPut(i+2, fmt.Sprint("key", i), strings.Repeat("v", 500)))
	}
	intact, err := os.ReadFile(writeEtcdDB(t, filepath.Join(t.TempDir(), "db"), records...))
	if err != nil {
		t.Fatal(err)
	}
	pageBytes := os.Getpagesize()
	page := bytes.Index(intact, []byte("key150")) / pageBytes * pageBytes
	overwrite := func(offset int, b []byte) []byte {
		content := slices.Clone(intact)
		copy(content[offset:], b)
		return content
	}
	const pageHeaderBytes, leafOffsetField = 16, 4
	for name, content := range map[string][]byte{
		"empty":                  nil,
		"one page":               intact[:pageBytes],
		"meta pages only":        intact[:2*pageBytes],
		"cut at a page":          intact[:page],
		"cut within a page":      intact[:page+100],
		"page of zeros":          overwrite(page, make([]byte, pageBytes)),
		"offset beyond the file": overwrite(page+pageHeaderBytes+leafOffsetField, []byte{0, 0, 0, 0x20}),
	} {
		t.Run(name, func(t *testing.T) {
			file, dir := filepath.Join(t.TempDir(), "db"), filepath.Join(t.TempDir(), "data")
			if err := os.WriteFile(file, content, 0o600); err != nil {
				t.Fatal(err)
			}
			for _, args := range [][]string{{"inspect"}, {"restore", "--data-dir", dir}} {
				out := runRefused(t, quartet, slices.Concat([]string{"snapshot"}, args, []string{file, "--skip-hash-check"})...)
				if !strings.Contains(out, "not an intact etcd snapshot") {
					t.Errorf("%s: %s", args[0], out)
				}
			}
			if _, err := os.Stat(filepath.Join(dir, "store")); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("the failed restore created a store: %v", err)
			}
		})
	}
}

func TestRestoreRefusesABumpThatOverflows(t *testing.T) {
	t.Parallel()
	file := writeEtcdDB(t, filepath.Join(t.TempDir(), "db"), etcdPut(2, "a", "1"))
	out := runRefused(t, quartetProgram(t), "snapshot", "restore", file, "--skip-hash-check", "--data-dir", t.TempDir(), "--bump-revision=9223372036854775807")
	if !strings.Contains(out, "--bump-revision") {
		t.Error(out)
	}
}

func TestNamesTooLongForASnapshotAreRefused(t *testing.T) {
	t.Parallel()
	quartetProgram(t)
	tg, ctx := startFresh(t, harness.Options{Kind: harness.Compact, Members: 1}), patientContext(t)
	client := pb.NewAuthClient(tg.conn)
	for length, want := range map[int]codes.Code{bbolt.MaxKeySize: codes.OK, bbolt.MaxKeySize + 1: codes.InvalidArgument} {
		name := strings.Repeat("n", length)
		if _, err := client.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name}); status.Code(err) != want {
			t.Errorf("role name of %d bytes: %v, want %v", length, err, want)
		}
		_, err := client.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Options: &authpb.UserAddOptions{NoPassword: true}})
		if status.Code(err) != want {
			t.Errorf("user name of %d bytes: %v, want %v", length, err, want)
		}
	}
	saveSnapshot(t, tg)
}

// Release 0.1.0 accepted names of any length, so existing clusters may have them.
func TestExistingLongNamesSurviveSnapshots(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	names := []string{strings.Repeat("n", 40_000) + "1", strings.Repeat("n", 40_000) + "2"}
	records := []etcdRecord{{"auth", []byte("authRevision"), binary.BigEndian.AppendUint64(nil, 7)},
		{"authUsers", []byte("ann"), marshalRecord(&authpb.User{Name: []byte("ann"), Roles: names})}}
	for i, name := range names {
		records = append(records,
			etcdRecord{"authRolesLongNames", []byte{byte(i)}, marshalRecord(&authpb.Role{Name: []byte(name)})},
			etcdRecord{"authUsersLongNames", []byte{byte(i)}, marshalRecord(&authpb.User{Name: []byte(name), Roles: []string{name}})})
	}
	first := startRestored(t, writeEtcdDB(t, filepath.Join(t.TempDir(), "db"), records...), "--skip-hash-check")
	file := saveSnapshot(t, first)
	t.Run("etcd starts without them", func(t *testing.T) {
		tier.Etcd.Require(t)
		dir := t.TempDir()
		run(t, "etcdctl", "snapshot", "restore", file, "--data-dir", filepath.Join(dir, "data", "m1"))
		etcd := startFresh(t, harness.Options{Kind: harness.Etcd34, Members: 1, Dir: dir})
		if users, err := etcd.client.UserList(patientContext(t)); err != nil || !slices.Equal(users.Users, []string{"ann"}) {
			t.Errorf("want only the user with a short name: %v", err)
		}
	})
	tg, ctx := startRestored(t, file), patientContext(t)
	for _, name := range names {
		if user, err := tg.client.UserGet(ctx, name); err != nil || !slices.Equal(user.Roles, []string{name}) {
			t.Errorf("the user or its role is missing: %v", err)
		}
		if _, err := tg.client.RoleDelete(ctx, name); err != nil {
			t.Errorf("delete the role: %v", err)
		}
	}
}
