package acceptance

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestLeaderThatLosesItsStore hands over, while its clients write on, and has its
// store again once that is started with an empty disk.
func TestLeaderThatLosesItsStore(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	onFresh(t, harness.Options{}, func(t *testing.T, tg *target) {
		ctx := patientContext(t)
		l := openLedger(t, tg)
		l.waitWrites(t)
		number, _, err := tg.Leader(ctx)
		if err != nil {
			t.Fatal(err)
		}
		name := fmt.Sprintf("stored-%d", number)
		if err := tg.Kill(ctx, name); err != nil {
			t.Fatal(err)
		}
		dirs, err := filepath.Glob(filepath.Join(tg.Dir(), "data", "*", fmt.Sprintf("m%d", number), "store"))
		if err != nil || len(dirs) != 1 {
			t.Fatalf("store directories %v, %v", dirs, err)
		}
		if err := os.RemoveAll(dirs[0]); err != nil {
			t.Fatal(err)
		}
		for now := number; now == number; time.Sleep(20 * time.Millisecond) {
			if next, _, err := tg.Leader(ctx); err == nil {
				now = next
			} else if ctx.Err() != nil {
				t.Fatalf("member %d leads without a store: %v", number, err)
			}
		}
		l.waitWrites(t)
		if err := tg.Restart(name); err != nil {
			t.Fatal(err)
		}
		if err := tg.WaitHealthy(ctx, name); err != nil {
			t.Fatal(err)
		}
		l.waitWrites(t)
		if failed := l.failed(); len(failed) > 0 {
			t.Errorf("%d writes failed: %v", len(failed), failed)
		}
		l.close()
		hashesAgree(t, tg)
	}, harness.Split)
}

// TestMemberThatLostItsStoreVotes: it is half of the quorum while its store is filled
// from the only other one, as the log does not begin at its beginning any more.
func TestMemberThatLostItsStoreVotes(t *testing.T) {
	tier.Slow.Require(t)
	dependsOnEngine(t)
	t.Parallel()
	opts := harness.Options{Members: 3, Args: []string{"--log-lag-bytes=0", "--snapshot-catchup-entries=50"}}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		ctx := patientContext(t)
		w := startWriter(t, tg)
		for begin := time.Now(); logBegin(t, tg) < 200; w.more(t, 70) {
			if time.Since(begin) > testWithin {
				t.Fatal("the log was not truncated")
			}
		}
		for _, name := range []string{"m1", "m2"} {
			if err := tg.Kill(ctx, name); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.RemoveAll(filepath.Join(tg.DataDir("m1"), "store")); err != nil {
			t.Fatal(err)
		}
		if err := tg.Restart("m1"); err != nil {
			t.Fatal(err)
		}
		w.more(t, 100)
		w.stop()
		waitHas(t, tg, tg.Members()[0].Endpoint, w.wrote.Load())
		if given := series(t, tg.Members()[0].Endpoint, "quartet_stored_exported_bytes_total"); given > 0 {
			t.Errorf("the store that was filled gave %v bytes", given)
		}
		if err := tg.Restart("m2"); err != nil {
			t.Fatal(err)
		}
		hashesAgree(t, tg)
	}, harness.Compact)
}
