package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

const (
	defaultBump = 1_000_000_000
	unbumped    = "--bump-revision=0"
	// historyDepth is the number of earlier revisions that are compared after an unbumped restore.
	historyDepth = 20
	fallbackTTL  = 60 // seconds; a restored lease gets it if its TTL is unknown
)

func clientConfig(c *harness.Cluster, user, password string) clientv3.Config {
	return clientv3.Config{Endpoints: c.Endpoints(), Username: user, Password: password, DialTimeout: waitTimeout, Logger: zap.NewNop()}
}

func toRevision(revision int64) string { return fmt.Sprint("--to-revision=", revision) }

// restore restores the backup and starts a member on the result.
func (f *fixture) restore(flags ...string) *harness.Cluster {
	f.t.Helper()
	dir := f.t.TempDir()
	f.run(f.program, append([]string{"backup", "restore", "--from", f.target, "--data-dir", memberDir(dir)}, flags...)...)
	return f.startMember(harness.Compact, dir)
}

// checkRestore requires that a restore with the flags results in the given revision of the model.
func (f *fixture) checkRestore(revision int64, flags ...string) {
	f.t.Helper()
	f.t.Logf("restore %v must give revision %d", flags, revision)
	member := f.restore(flags...)
	client := f.connect(member, "", "")
	f.compare(client, revision, !slices.Contains(flags, unbumped))
	client.Close()
	f.must(member.Kill(f.ctx, "m1"))
}

// compare requires that a restored member equals a revision of the model, and accepts a write.
func (f *fixture) compare(client *clientv3.Client, revision int64, bumped bool) {
	f.t.Helper()
	want, start := f.model.keys[revision], revision
	if bumped {
		if start = (<-client.Watch(f.ctx, "any", clientv3.WithRev(revision))).CompactRevision; start < revision+defaultBump {
			f.t.Fatalf("the bumped member is compacted at %d, want at least %d", start, revision+defaultBump)
		}
	} else {
		for r := max(f.model.compactedUpTo(revision), revision-historyDepth); r < revision; r++ {
			f.compareKeys(r, f.readKeys(client, r), f.model.keys[r])
		}
	}
	f.compareKeys(revision, f.readKeys(client, start), want)
	// A short lease may already have expired in the restored member, which adds a revision.
	expires := slices.ContainsFunc(want, func(v version) bool { return v.lease != 0 && f.model.leases[v.lease].ttl < longTTL })
	if got := f.revision(client); got != start && !expires {
		f.t.Fatalf("the restored member has revision %d, want %d", got, start)
	}
	f.compareLeases(client, want)
	f.ok(client.Put(f.ctx, "after the restore", ""))
}

func (f *fixture) compareKeys(revision int64, got, want []version) {
	f.t.Helper()
	for _, v := range got {
		if !slices.Contains(want, v) {
			f.t.Errorf("revision %d: only the restored member has %v", revision, v)
		}
	}
	for _, v := range want {
		if !slices.Contains(got, v) {
			f.t.Errorf("revision %d: only the source had %v", revision, v)
		}
	}
	if !slices.Equal(got, want) {
		f.t.Fatalf("revision %d: the restored keys differ from the source's", revision)
	}
}

// compareLeases requires that each long lease of the given keys exists with its TTL and exactly its keys.
func (f *fixture) compareLeases(client *clientv3.Client, versions []version) {
	f.t.Helper()
	attached := map[clientv3.LeaseID][]string{}
	for _, v := range versions {
		if v.lease != 0 && f.model.leases[v.lease].ttl >= longTTL {
			attached[v.lease] = append(attached[v.lease], v.key)
		}
	}
	for id, wantKeys := range attached {
		got, err := client.TimeToLive(f.ctx, id, clientv3.WithAttachedKeys())
		f.must(err)
		var gotKeys []string
		for _, key := range got.Keys {
			gotKeys = append(gotKeys, string(key))
		}
		slices.Sort(gotKeys)
		want := f.model.leases[id]
		if !slices.Equal(gotKeys, wantKeys) || got.GrantedTTL != want.ttl && (want.observable || got.GrantedTTL != fallbackTTL) {
			f.t.Fatalf("lease %x has TTL %d and keys %q, want %+v and %q", id, got.GrantedTTL, gotKeys, *want, wantKeys)
		}
	}
	all, err := client.Leases(f.ctx)
	f.must(err)
	for _, l := range all.Leases {
		if f.model.leases[l.ID] == nil {
			f.t.Fatalf("the restored cluster has lease %x, which no client of the source holds", l.ID)
		}
	}
}

// checkRefused requires that a restore fails and leaves no data behind. It returns the output.
func (f *fixture) checkRefused(flags ...string) string {
	f.t.Helper()
	dir := f.t.TempDir()
	out, err := f.try(f.program, append([]string{"backup", "restore", "--from", f.target, "--data-dir", dir}, flags...)...)
	left, _ := os.ReadDir(dir)
	staged, stagedErr := os.ReadDir(filepath.Join(dir, "restore.unfinished"))
	if err == nil || len(left) != 1 || stagedErr != nil || len(staged) > 0 {
		f.t.Fatalf("restore %v: error %v, files %v, want an error and only an empty restore.unfinished\n%s", flags, err, left, out)
	}
	return out
}
