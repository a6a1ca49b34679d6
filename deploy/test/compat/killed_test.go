package compat

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

const (
	// A batch is one transaction. Its keys are long, because the index of data format 2 holds no values.
	batchKeys       = 100
	batchKeyBytes   = 1000
	batchValueBytes = 2000
	// batchesBeyondBuffers are 300 MB, more than any buffer or cache of a release.
	batchesBeyondBuffers = 1000
	// extraBatchesMax limits the batches that fill Badger's write-ahead file.
	extraBatchesMax = 1000
)

// TestUpgradeOfAKilledMember writes just enough to fill a memtable of 0.1.0.
func TestUpgradeOfAKilledMember(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	upgradeKilled(t, release1, "badger", "default", "default", 1)
}

// TestUpgradeOfAKilledMemberWithMuchData samples each data format and each engine, with the change to smaller buffers,
// and the previous release with both changes. The group large adds the other rows.
func TestUpgradeOfAKilledMemberWithMuchData(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	sampledEngines := map[*release]string{release1: "badger", release2: "pebble", previousRelease: "badger"}
	for _, from := range append(oldReleases, previousRelease) {
		for _, engine := range engines {
			for before, after := range map[string]string{"default": "small", "small": "default"} {
				t.Run(fmt.Sprintf("%s/%s/%s to %s", from.name, engine, before, after), func(t *testing.T) {
					if engine != sampledEngines[from] || after != "small" && from != previousRelease {
						tier.Large.Require(t)
					}
					upgradeKilled(t, from, engine, before, after, batchesBeyondBuffers)
				})
			}
		}
	}
}

// upgradeKilled kills a single member of a release that has taken at least the given number of
// batches. This build must verify a copy of the store offline, and must serve every key. The engine
// profile may change with the upgrade.
func upgradeKilled(t *testing.T, from *release, engine, profileBefore, profileAfter string, batches int) {
	t.Helper()
	c := newCluster(t, layout{mode: split, engine: engine, size: 1})
	m, present := c.members[0], presentProgram(t)
	store := m.storeProcess()
	store.args = append(store.args, "--engine-profile="+profileBefore)
	c.start(t, releasedProgram(t, from))
	written := 0
	for ; written < batches || engine == "badger" && !memtableIsNearlyFull(t, c.storeDir(m)); written++ {
		if written == batches+extraBatchesMax {
			t.Fatal("no write-ahead file of Badger has filled up")
		}
		c.eventually(t, "a batch of puts", func(ctx context.Context) error {
			var puts []clientv3.Op
			for i := range batchKeys {
				key, value := batchEntry(written, i)
				puts = append(puts, clientv3.OpPut(key, value))
			}
			_, err := m.client.Txn(ctx).Then(puts...).Commit()
			return err
		})
	}
	c.kill(t)

	offline := t.TempDir()
	must(t, os.CopyFS(offline, os.DirFS(c.storeDir(m))))
	run(t, c.dir, present, "store", "verify", "--data-dir="+offline, "--engine="+engine)

	store.args = append(store.args, "--engine-profile="+profileAfter, "--memory-budget=128MiB")
	c.start(t, present)
	for batch := range written {
		requireBatch(t, c, batch)
	}
	if log := store.Output(); strings.Contains(log, "level=ERROR") {
		t.Errorf("the store has logged an error, for example because it rebuilt its index:\n%s", log)
	}
}

func batchPrefix(batch int) string { return fmt.Sprintf("%06d/", batch) }

// batchEntry returns a key of a batch and its value. The bytes are random, so no engine compresses them.
func batchEntry(batch, i int) (key, value string) {
	random := make([]byte, batchKeyBytes+batchValueBytes)
	_, _ = rand.NewChaCha8([32]byte{byte(batch), byte(batch >> 8), byte(i)}).Read(random) // it never fails
	return fmt.Sprintf("%s%03d/%s", batchPrefix(batch), i, random[:batchKeyBytes]), string(random[batchKeyBytes:])
}

func requireBatch(t *testing.T, c *cluster, batch int) {
	t.Helper()
	var resp *clientv3.GetResponse
	c.eventually(t, "the keys of a batch", func(ctx context.Context) (err error) {
		resp, err = c.members[0].client.Get(ctx, batchPrefix(batch), clientv3.WithPrefix())
		return err
	})
	if len(resp.Kvs) != batchKeys {
		t.Fatalf("batch %d has %d of %d keys", batch, len(resp.Kvs), batchKeys)
	}
	for i, kv := range resp.Kvs {
		if key, value := batchEntry(batch, i); string(kv.Key) != key || string(kv.Value) != value {
			t.Fatalf("key %d of batch %d has changed: %s", i, batch, formatKey(kv))
		}
	}
}

// memtableIsNearlyFull reports whether Badger's newest write-ahead file holds three quarters of a
// memtable. Badger creates the file as zeros, at twice the size of a memtable.
func memtableIsNearlyFull(t *testing.T, storeDir string) bool {
	t.Helper()
	format1, err := filepath.Glob(filepath.Join(storeDir, "badger", "*.mem"))
	must(t, err)
	format2, err := filepath.Glob(filepath.Join(storeDir, "badger", "index", "*.mem"))
	must(t, err)
	f, err := os.Open(slices.Max(append(format1, format2...)))
	if err != nil {
		return false // Badger has just flushed the memtable
	}
	defer f.Close()
	info, err := f.Stat()
	must(t, err)
	page := make([]byte, 4<<10)
	_, err = f.ReadAt(page, info.Size()*3/8)
	return err == nil && len(bytes.Trim(page, "\x00")) > 0
}
