package compat

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// The leases of every fixture.
const (
	leaseWithKeys clientv3.LeaseID = 0x1001 + iota
	leaseWithoutKeys
	leaseRevoked
)

// recordData writes the fixtures into dir. The expected contents of a fixture are those that the
// recorded program serves from a copy of the archive.
func recordData(t *testing.T, program, source, dir string) {
	for _, name := range []string{
		"compact-badger", "compact-pebble", "split-badger", "split-pebble", "up-badger",
		"compact-badger-killed", "split-pebble-killed", "compact-badger-snapshot", "compact-badger-backup",
		"compact-badger-encrypted-backup", "compact-badger-dictionary", "compact-badger-three-killed", "split-badger-three-killed",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := fixture(filepath.Join(dir, name))
			skipUnsupported(t, f, program, source)
			c := newCluster(t, f.layout())
			c.start(t, program)
			writeKeys(t, c.members[0].client)
			writeUsers(t, c.members[0].client)
			if c.mode != up { // up has no flag that shortens the log
				// Once the log is truncated, a build cannot ignore the store and replay the log instead.
				truncateLogs(t, c, c.members[0].client)
			}
			// With auth, a single member closes the peer port, at which truncateLogs asks for the status.
			_, err := c.members[0].client.AuthEnable(t.Context())
			must(t, err)
			root := c.login(t, "root")
			if f.dictionary() {
				writeSimilarValues(t, c, root)
			}
			if f.backup() {
				backUpHistory(t, c, f, program, root)
			} else {
				writeHistory(t, root)
			}

			var live contents // the lines that the archive must preserve
			archived := []string{"data"}
			switch {
			case f.killed(): // has no alarm, because an alarm would reject the writes
				live = killDuringWrites(t, c, root)
			case f.snapshot():
				raiseAlarm(t, root)
				must(t, live.readKeys(t.Context(), root))
				live = live[1:] // the first line has the hash, which a restore need not preserve
				archived = []string{snapshotFile}
				run(t, c.dir, program, "snapshot", "save", snapshotFile, "--endpoints="+c.members[0].endpoint, "--user=root:"+password("root"))
			case f.backup():
				must(t, live.readKeys(t.Context(), root))
				live, archived = live[1:], []string{backupDir}
				if f.encrypted() {
					archived = append(archived, identityFile)
				}
			default:
				raiseAlarm(t, root)
				live = readContents(t, c)
				c.stop(t)
			}
			// Preallocated files are mostly zeros, which the archive stores as holes.
			run(t, c.dir, append([]string{"tar", "--sparse", "--hole-detection=raw", "--sort=name", "--owner=0", "--group=0",
				"--numeric-owner", "--use-compress-program=gzip -9", "-cf", f.archive()}, archived...)...)

			expected := readContents(t, f.open(t, program))
			for _, line := range live {
				if !slices.ContainsFunc(expected, func(e string) bool { return strings.HasPrefix(e, line) }) {
					t.Fatalf("the recorded program lost: %s", line)
				}
			}
			writeLines(t, f.expected(), expected)
		})
	}
}

// skipUnsupported skips a fixture that needs a feature which the recorded program lacks.
func skipUnsupported(t *testing.T, f fixture, program, source string) {
	t.Helper()
	if f.backup() && !strings.Contains(run(t, source, program, "--help"), "\n  backup ") {
		t.Skip("the program has no backup command")
	}
	if f.encrypted() && !strings.Contains(run(t, source, program, "backup", "run", "--help"), "--encrypt-to") {
		t.Skip("the program cannot encrypt backups")
	}
	if f.dictionary() {
		if _, err := os.Stat(filepath.Join(source, "stored", "internal", "segment", "dictionary.go")); err != nil {
			t.Skip("the program does not compress with dictionaries")
		}
	}
}

// largeValue returns a value that compresses well, but whose blocks all differ.
func largeValue(size int) string {
	var b strings.Builder
	for b.Len() < size {
		fmt.Fprintf(&b, "%d/%d%s", b.Len(), size, strings.Repeat(".", 4000))
	}
	return b.String()[:size]
}

// apply runs each operation in a revision of its own, and returns the last revision.
func apply(t *testing.T, client *clientv3.Client, ops ...clientv3.Op) (revision int64) {
	t.Helper()
	for _, op := range ops {
		resp, err := client.Txn(t.Context()).Then(op).Commit()
		must(t, err)
		revision = resp.Header.Revision
	}
	return revision
}

// writeKeys writes keys and leases, and compacts a part of their history.
func writeKeys(t *testing.T, client *clientv3.Client) {
	t.Helper()
	const year = 365 * 24 * 60 * 60
	for _, id := range []clientv3.LeaseID{leaseWithKeys, leaseWithoutKeys, leaseRevoked} {
		_, err := clientv3.RetryLeaseClient(client).LeaseGrant(t.Context(), &etcdserverpb.LeaseGrantRequest{ID: int64(id), TTL: year + int64(id)})
		must(t, err)
	}
	for i := range 20 {
		apply(t, client, clientv3.OpPut(fmt.Sprintf("small/%02d", i), fmt.Sprint("value ", i)))
	}
	compactRevision := apply(t, client,
		clientv3.OpPut("empty", ""),
		clientv3.OpPut("\x00binary\xff", "\x00\x01\xfe\xff"),
		clientv3.OpPut("long/"+largeValue(70_000), "longer than a key of Badger"),
		clientv3.OpPut("large/1", largeValue(100_000)),
		clientv3.OpPut("large/2", largeValue(1_200_000)),
		clientv3.OpPut("leased/1", "1", clientv3.WithLease(leaseWithKeys)),
		clientv3.OpPut("revoked", "1", clientv3.WithLease(leaseRevoked)),
		clientv3.OpPut("history/a", "compacted"),
		clientv3.OpDelete("small/00"),
		clientv3.OpPut("history/a", "at the compact revision"))
	apply(t, client,
		clientv3.OpPut("history/a", "after the compact revision"),
		clientv3.OpPut("large/1", largeValue(200_000)),
		clientv3.OpDelete("small/01"),
		clientv3.OpPut("small/01", "created again"))
	_, err := client.Compact(t.Context(), compactRevision, clientv3.WithCompactPhysical())
	must(t, err)
}

// writeHistory adds recent revisions, which a killed store may have only in the Raft log.
func writeHistory(t *testing.T, client *clientv3.Client) {
	t.Helper()
	apply(t, client,
		clientv3.OpPut("history/a", "latest"),
		clientv3.OpPut("large/3", largeValue(1_100_000)),
		clientv3.OpPut("leased/2", "2", clientv3.WithLease(leaseWithKeys)),
		clientv3.OpDelete("small/15", clientv3.WithRange("small/18")),
		clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("txn/z", "1"), clientv3.OpDelete("small/02"), clientv3.OpPut("txn/a", "2")}, nil))
	_, err := client.Revoke(t.Context(), leaseRevoked)
	must(t, err)
}

// writeSimilarValues writes values that compress far better together than one by one, until the
// store has made a dictionary. It then writes values that the store compresses with that dictionary.
func writeSimilarValues(t *testing.T, c *cluster, client *clientv3.Client) {
	t.Helper()
	var common strings.Builder
	for common.Len() < 16<<10 {
		// Each part appears twice, because the store rarely samples data that does not compress at all.
		fmt.Fprintf(&common, "%x%[1]x", sha256.Sum256([]byte(common.String())))
	}
	written := 0
	write := func() {
		for range 10 {
			apply(t, client, clientv3.OpPut(fmt.Sprint("similar/", written%10), fmt.Sprint(written, common.String())))
			written++
		}
	}
	c.eventually(t, "a dictionary", func(context.Context) error {
		write()
		found, err := filepath.Glob(filepath.Join(c.storeDir(c.members[0]), c.engine, "*", "*.dict*"))
		if err == nil && len(found) == 0 {
			return fmt.Errorf("the store has none after %d values", written)
		}
		return err
	})
	write()
}

// backUpHistory runs writeHistory while a backup runs, so the backup has a base and change files.
func backUpHistory(t *testing.T, c *cluster, f fixture, program string, root *clientv3.Client) {
	t.Helper()
	backup := &process{name: "backup", dir: c.dir, args: []string{
		"backup", "run", "--to=" + backupDir, "--flush-interval=100ms", "--endpoints=" + c.members[0].endpoint, "--user=root:" + password("root"),
	}}
	if f.encrypted() {
		//lint:ignore SA1019 Existing backups have X25519 keys.
		identity, err := age.GenerateX25519Identity()
		must(t, err)
		must(t, os.WriteFile(filepath.Join(c.dir, identityFile), []byte(identity.String()+"\n"), 0o600))
		backup.args = append(backup.args, "--encrypt-to="+identity.Recipient().String())
	}
	waitRestorable := func() {
		t.Helper()
		revision := apply(t, root, clientv3.OpGet("any"))
		c.eventually(t, fmt.Sprint("the backup of revision ", revision), func(ctx context.Context) error {
			restore := []string{program, "backup", "restore", fmt.Sprint("--to-revision=", revision),
				"--output=" + filepath.Join(t.TempDir(), snapshotFile)}
			return command(ctx, c.dir, nil, append(restore, f.backupSource()...)...).Run()
		})
	}
	backup.start(t, program)
	waitRestorable()
	writeHistory(t, root)
	waitRestorable()
	backup.stop(t)
}

// writeUsers adds users and roles.
func writeUsers(t *testing.T, client *clientv3.Client) {
	t.Helper()
	ctx := t.Context()
	check := func(_ any, err error) {
		t.Helper()
		must(t, err)
	}
	for _, user := range []struct{ name, role string }{{"root", "root"}, {"alice", "historian"}} {
		check(client.RoleAdd(ctx, user.role))
		check(client.UserAdd(ctx, user.name, password(user.name)))
		check(client.UserGrantRole(ctx, user.name, user.role))
	}
	check(client.UserAddWithOptions(ctx, "without-password", "", &clientv3.UserAddOptions{NoPassword: true}))
	check(client.RoleGrantPermission(ctx, "historian", "history/", "history0", clientv3.PermissionType(clientv3.PermRead)))
	check(client.RoleGrantPermission(ctx, "historian", "notes", "", clientv3.PermissionType(clientv3.PermReadWrite)))
}

// raiseAlarm raises NOSPACE for an ID that no member has. A member would disarm its own alarm,
// because its disk is not full.
func raiseAlarm(t *testing.T, root *clientv3.Client) {
	t.Helper()
	_, err := etcdserverpb.NewMaintenanceClient(root.ActiveConnection()).Alarm(t.Context(), &etcdserverpb.AlarmRequest{
		Action: etcdserverpb.AlarmRequest_ACTIVATE, MemberID: 0xa1a, Alarm: etcdserverpb.AlarmType_NOSPACE,
	})
	must(t, err)
}

// killDuringWrites kills the cluster while several clients write. It returns the beginning of the
// line of each acknowledged write.
//
// Of three members, the last dies during the writes, and the other two after further writes. Their logs then end in the
// same entry. Otherwise the contents would depend on which member wins the next election.
func killDuringWrites(t *testing.T, c *cluster, root *clientv3.Client) (lines contents) {
	t.Helper()
	l := startLoad(t, 0, slices.Repeat([]*clientv3.Client{root}, 8))
	c.eventually(t, "acknowledged writes", func(context.Context) error {
		if len(l.acknowledged()) == 0 {
			return fmt.Errorf("no write succeeded: %w", l.lastError())
		}
		return nil
	})
	if c.size > 1 {
		killAll(t, c.members[c.size-1].processes)
		l.waitWrites(t, c, 0)
		l.stop()
		apply(t, root, clientv3.OpPut("last", "acknowledged by two of three members"))
		lines.add(`key "last"=`)
	}
	c.kill(t)
	l.stop()
	for key, revision := range l.acknowledged() {
		lines.add("key %q=%q create=%d mod=%[3]d ", key, key, revision)
	}
	return lines
}
