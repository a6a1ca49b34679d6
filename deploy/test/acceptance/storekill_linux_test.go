package acceptance

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// TestKillDuringStoreMaintenance kills a single member at a random point of the work that a compaction starts:
// a checkpoint, the purge of the index, and the rewrite of the segments. Every second restart has lost
// the index, and is killed again during the rebuild.
func TestKillDuringStoreMaintenance(t *testing.T) {
	t.Parallel()
	rounds := 2
	keys := 2000
	if tier.Large.Selected() {
		rounds = 30
		keys = 30_000
	} else if tier.Release.Selected() {
		rounds = 8
		keys = 10_000
	}
	requireTargets(t, harness.Compact)
	for _, engine := range []string{"badger", "pebble"} {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			onFresh(t, harness.Options{Members: 1, Engine: engine}, func(t *testing.T, tg *target) {
				k := &storeKiller{scene: newScene(t, tg), keys: keys, dir: filepath.Join(tg.DataDir("m1"), "store"), engine: engine}
				k.run(t, rounds)
			}, harness.Compact)
		})
	}
}

type storeKiller struct {
	*scene
	keys        int
	dir, engine string
}

func (k *storeKiller) run(t *testing.T, rounds int) {
	t.Helper()
	// The kills are spread over the time that the work takes when it is not interrupted.
	revision := k.overwrite(t, 0)
	began := time.Now()
	_, err := k.tg.client.Compact(k.ctx, revision, clientv3.WithCompactPhysical())
	noError(t, err)
	purge := time.Since(began)
	for round := 1; round <= rounds; round++ {
		k.ctx = patientContext(t)
		revision := k.overwrite(t, round)
		_, err := k.tg.client.Compact(k.ctx, revision)
		noError(t, err)
		time.Sleep(rand.N(2 * purge))
		noError(t, k.tg.Kill(k.ctx, "m1"))
		if round%2 == 0 {
			k.killRebuild(t, rand.N(2*purge))
		}
		noError(t, k.tg.Restart("m1"))
		noError(t, k.tg.WaitReady(k.ctx))
		k.check(t, round, revision)
	}
	noError(t, k.tg.Halt(k.ctx))
	_, err = k.tg.Quartet(k.ctx, "store", "verify", "--data-dir", k.dir, "--engine", k.engine)
	noError(t, err)
}

// deletedKeys is how many keys each round deletes.
const deletedKeys = 100

// overwrite gives all keys a value whose length identifies the round, and then deletes the first keys.
func (k *storeKiller) overwrite(t *testing.T, round int) (revision int64) {
	t.Helper()
	k.fillKeys(k.keys, 8, 300+round)
	resp, err := k.tg.client.Delete(k.ctx, k.prefix, clientv3.WithRange(fmt.Sprintf("%s%08d", k.prefix, deletedKeys)))
	noError(t, err)
	return resp.Header.Revision
}

func (k *storeKiller) check(t *testing.T, round int, revision int64) {
	t.Helper()
	resp, err := k.tg.client.Get(k.ctx, k.prefix, clientv3.WithPrefix())
	noError(t, err)
	if len(resp.Kvs) != k.keys-deletedKeys || resp.Header.Revision != revision {
		t.Fatalf("round %d: %d keys at revision %d, want %d at %d", round, len(resp.Kvs), resp.Header.Revision, k.keys-deletedKeys, revision)
	}
	for _, kv := range resp.Kvs {
		if len(kv.Value) != 300+round || kv.Version != int64(round+1) {
			t.Fatalf("round %d: key %s has version %d and %d bytes", round, kv.Key, kv.Version, len(kv.Value))
		}
	}
}

// killRebuild starts the member without its index, and kills it some time after the rebuild has begun.
func (k *storeKiller) killRebuild(t *testing.T, after time.Duration) {
	t.Helper()
	noError(t, os.Remove(filepath.Join(k.dir, k.engine, "BLOCKS")))
	rebuilds := func() int { return strings.Count(k.tg.Log("m1"), "the index is corrupt; the store rebuilds it") }
	earlier := rebuilds()
	noError(t, k.tg.Restart("m1"))
	for rebuilds() == earlier {
		noError(t, clock.Sleep(k.ctx, time.Millisecond))
	}
	time.Sleep(after)
	noError(t, k.tg.Kill(k.ctx, "m1"))
}
