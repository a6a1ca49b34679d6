package acceptance

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/proto/storepb"
	daemons "github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// otherHistory is part of the message that a daemon logs when it meets a different history.
const otherHistory = "different history"

// TestOneMemberWithAnotherHistory gives one of three members a history of its own. The other two
// must keep running and serve their own data, across a restart too.
func TestOneMemberWithAnotherHistory(t *testing.T) {
	requireTargets(t, harness.Compact)
	t.Parallel()
	restore := func(t *testing.T, tg *target, backup, member string) {
		noError(t, os.RemoveAll(tg.DataDir(member)))
		mustQuartet(t, tg, "snapshot", "restore", backup, "--data-dir", tg.DataDir(member))
	}
	for name, c := range map[string]struct {
		restored bool // the whole cluster was restored before, so a second restore has the same epoch
		forced   bool // m1 is forced into a new cluster, not restored
	}{
		"restored":       {},
		"restored again": {restored: true},
		"forced":         {forced: true},
	} {
		t.Run(name, func(t *testing.T) {
			onFresh(t, harness.Options{}, func(t *testing.T, tg *target) {
				ctx, backup := patientContext(t), filepath.Join(t.TempDir(), "backup.db")
				all := tg.Endpoints()
				putAt(t, tg, all[0], "k", "old")
				mustQuartet(t, tg, "snapshot", "save", backup, "--endpoints", all[0])
				if c.restored {
					killAll(t, tg, "m1", "m2", "m3")
					for _, m := range tg.Members() {
						restore(t, tg, backup, m.Name)
					}
					noError(t, tg.Launch(ctx))
				}
				waitListed(t, tg)
				killAll(t, tg, "m1")
				putAt(t, tg, all[1], "k", "new")
				if c.forced {
					mustQuartet(t, tg, "member", "recover", "--force-new-cluster", "--data-dir", tg.DataDir("m1"))
				} else {
					restore(t, tg, backup, "m1")
				}
				restartAll(t, tg, "m1")
				want := "new"
				for round := range 2 {
					for _, m := range []string{"m2", "m3", "m1"} {
						waitLogged(t, tg, m, otherHistory)
					}
					for _, endpoint := range all[1:] {
						wantValue(t, tg, endpoint, "k", want)
						want = fmt.Sprint(endpoint, round)
						putAt(t, tg, endpoint, "k", want)
					}
					wantHistoryNamed(t, tg, all[1], "FAILING member m1: has a different history")
					if c.forced {
						wantHistoryNamed(t, tg, strings.Join(all, ","), "FAILING endpoint "+all[0]+": serves a different history")
					}
					if round == 0 {
						killAll(t, tg, "m2", "m3")
						restartAll(t, tg, "m2", "m3")
					}
				}
				for _, m := range tg.Members() {
					if log := tg.Log(m.Name); strings.Contains(log, "empty data directory") || strings.Contains(log, "was removed") {
						t.Errorf("%s claims a removal or advises deleting data:\n%s", m.Name, log)
					}
				}
			}, harness.Compact)
		})
	}
}

// TestGatewaysNameTheHistoryThatTheyHaveLeft lets all gateways move to a recovered member, which lists no other member.
// The old majority then returns.
func TestGatewaysNameTheHistoryThatTheyHaveLeft(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	onFresh(t, harness.Options{}, func(t *testing.T, tg *target) {
		waitListed(t, tg)
		killAll(t, tg, "consensusd-1", "consensusd-2", "consensusd-3", "stored-3", "leased-3", "gatewayd-3")
		mustQuartet(t, tg, "member", "recover", "--force-new-cluster", "--data-dir", thirdDir(tg))
		restartAll(t, tg, "consensusd-3", "stored-3", "leased-3", "gatewayd-3")
		putAt(t, tg, tg.Endpoints()[2], "k", "forced")
		restartAll(t, tg, "consensusd-1", "consensusd-2")
		wantHistoryNamed(t, tg, tg.Endpoints()[2], "leads a different history of this cluster")
	}, harness.Split)
}

// wantHistoryNamed waits until the status has a text. The status must never advise a forced recovery.
func wantHistoryNamed(t *testing.T, tg *target, endpoints, text string) {
	t.Helper()
	awaitStatus(t, tg, endpoints, func(out string, _ error) bool {
		if strings.Contains(out, "force-new-cluster") {
			t.Fatalf("the status of %s advises a forced recovery:\n%s", endpoints, out)
		}
		return strings.Contains(out, text)
	})
}

// TestStoreDoesNotFollowASecondBootstrap lets two members lose all their data and bootstrap again,
// with the same cluster ID, epoch and term. The third member's store has their addresses as
// fallbacks, and the only copy of the data.
func TestStoreDoesNotFollowASecondBootstrap(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{}, func(t *testing.T, tg *target) {
		address := map[string]string{}
		for _, p := range tg.Processes() {
			address[p.Name] = p.Address
		}
		all := tg.Endpoints()
		waitListed(t, tg)
		// A store uses its fallbacks only after its own member has confirmed it, so it keeps running from here on.
		noError(t, tg.Terminate(testContext(t), "stored-3"))
		noError(t, tg.RestartWith("stored-3", "--member-consensus="+address["consensusd-1"]+","+address["consensusd-2"]))
		putAt(t, tg, all[2], "k", "first")
		waitStoreHasAKey(t, address["stored-3"])
		var lost []string
		for _, daemon := range []string{"consensusd", "stored", "leased", "gatewayd"} {
			lost = append(lost, daemon+"-1", daemon+"-2")
		}
		killAll(t, tg, "gatewayd-3", "leased-3")
		killAll(t, tg, append(lost, "consensusd-3")...)
		for _, m := range []string{"m1", "m2"} {
			noError(t, os.RemoveAll(filepath.Join(tg.DataDir("quartet"), m)))
		}
		for _, name := range lost {
			noError(t, tg.RestartWith(name, "--log-level=info")) // consensusd logs the stores that attach
		}
		for i := range 100 { // the new log grows beyond the position of the store
			putAt(t, tg, all[0], "k", fmt.Sprint("second ", i))
		}
		for ctx := testContext(t); !strings.Contains(tg.Log("stored-3"), otherHistory); time.Sleep(20 * time.Millisecond) {
			if strings.Contains(tg.Log("consensusd-1")+tg.Log("consensusd-2"), "store=stored-3") {
				t.Fatal("the surviving store is attached to the new log")
			}
			noError(t, ctx.Err())
		}

		// The survivor's consensusd does not stop the new majority either.
		restartAll(t, tg, "consensusd-3")
		for _, name := range []string{"consensusd-1", "consensusd-2", "consensusd-3"} {
			waitLogged(t, tg, name, otherHistory)
		}
		wantValue(t, tg, all[1], "k", "second 99")

		// The survivor still has the first history.
		killAll(t, tg, append(lost, "consensusd-3")...)
		killAll(t, tg, "stored-3")
		mustQuartet(t, tg, "member", "recover", "--force-new-cluster", "--data-dir", thirdDir(tg))
		restartAll(t, tg, "consensusd-3", "stored-3", "leased-3", "gatewayd-3")
		wantValue(t, tg, all[2], "k", "first")
	}, harness.Split)
}

func waitStoreHasAKey(t *testing.T, address string) {
	t.Helper()
	dialer := daemons.NewGRPC()
	defer dialer.Close()
	conn, err := dialer.Dial(address, daemons.Control)
	noError(t, err)
	for ctx := testContext(t); ; time.Sleep(20 * time.Millisecond) {
		if st, _ := storepb.NewStoreClient(conn).GetStatus(ctx, &storepb.GetStatusRequest{}); st.GetKeys() > 0 && !st.Unconfirmed {
			return
		}
		noError(t, ctx.Err())
	}
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func mustQuartet(t *testing.T, tg *target, args ...string) {
	t.Helper()
	if out, err := tg.Quartet(testContext(t), args...); err != nil {
		t.Fatalf("quartet %s: %v\n%s", args, err, out)
	}
}

func killAll(t *testing.T, tg *target, names ...string) {
	t.Helper()
	for _, name := range names {
		noError(t, tg.Kill(testContext(t), name))
	}
}

func restartAll(t *testing.T, tg *target, names ...string) {
	t.Helper()
	for _, name := range names {
		noError(t, tg.Restart(name))
	}
}

// waitListed waits until the Raft log records every member as started.
func waitListed(t *testing.T, tg *target) {
	t.Helper()
	for _, endpoint := range tg.Endpoints() {
		awaitStatus(t, tg, endpoint, func(out string, err error) bool {
			return err == nil && strings.Count(out, " "+version.Release+" ") == len(tg.Members())
		})
	}
}

// waitLogged waits until a process has logged a text. The process must not exit.
func waitLogged(t *testing.T, tg *target, name, text string) {
	t.Helper()
	for ctx := testContext(t); ; time.Sleep(20 * time.Millisecond) {
		log := tg.Log(name)
		switch {
		case !running(tg, name):
			t.Fatalf("%s has exited:\n%s", name, log)
		case strings.Contains(log, text):
			return
		case ctx.Err() != nil:
			t.Fatalf("%s did not log %q:\n%s", name, text, log)
		}
	}
}

// retryAt repeats a request at one endpoint until the request succeeds.
func retryAt(t *testing.T, tg *target, endpoint string, request func(context.Context, *clientv3.Client) error) {
	t.Helper()
	client, err := tg.Client(endpoint)
	noError(t, err)
	defer client.Close()
	for ctx := testContext(t); ; time.Sleep(20 * time.Millisecond) {
		if err := request(ctx, client); err == nil {
			return
		} else if ctx.Err() != nil {
			t.Fatalf("%s: %v", endpoint, err)
		}
	}
}

func putAt(t *testing.T, tg *target, endpoint, key, value string) {
	t.Helper()
	retryAt(t, tg, endpoint, func(ctx context.Context, client *clientv3.Client) error {
		_, err := client.Put(ctx, key, value)
		return err
	})
}

func wantValue(t *testing.T, tg *target, endpoint, key, want string) {
	t.Helper()
	retryAt(t, tg, endpoint, func(ctx context.Context, client *clientv3.Client) error {
		resp, err := client.Get(ctx, key)
		if err == nil && (len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != want) {
			t.Errorf("%s returns %v for %s, want %q", endpoint, resp.Kvs, key, want)
		}
		return err
	})
}

func running(tg *target, name string) bool {
	for _, p := range tg.Processes() {
		if p.Name == name {
			return true
		}
	}
	return false
}
