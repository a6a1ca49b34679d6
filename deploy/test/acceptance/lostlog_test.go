package acceptance

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestLostLog: a member that comes back without its log has no say, and one command puts a
// new one in its place, at the same address and under the same name. Ended half-way it
// goes on, and done it does nothing, even while the new one is down.
func TestLostLog(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	onFresh(t, harness.Options{}, func(t *testing.T, tg *target) {
		w := startWriter(t, tg, tg.Endpoints()[:2]...)
		w.more(t, 20)
		before := membersOf(t, tg)
		first, lost := before["m1"], before["m3"]
		lostID := fmt.Sprintf("%x", lost.ID)
		replace := func(ctx context.Context, old, name string, url string) (string, error) {
			return tg.Quartet(ctx, "member", "replace", old, "--with", name, "--peer-urls", url, "--endpoints", strings.Join(tg.Endpoints()[:2], ","))
		}
		if out, err := replace(testContext(t), "m3", "m4", first.PeerURLs[0]); err == nil || !strings.Contains(err.Error(), "member m1 already uses this address") {
			t.Errorf("replaced by one at another's address: %v\n%s", err, out)
		}

		pieces := tg.memberPieces(3)
		loseLog(t, tg, pieces)
		w.more(t, 20)

		half, end := context.WithCancel(testContext(t))
		ended := make(chan error, 1)
		go func() { _, err := replace(half, lostID, "m3", lost.PeerURLs[0]); ended <- err }()
		fresh := waitMemberAt(t, tg, lost)
		end()
		if err := <-ended; err == nil {
			t.Error("replaced by one that was never started")
		}
		done := make(chan string, 1)
		go func() {
			out, err := replace(testContext(t), lostID, "m3", lost.PeerURLs[0])
			if err != nil {
				out += err.Error()
			}
			done <- out
		}()
		startAnew(t, tg, pieces)
		if out := <-done; !strings.Contains(out, "has replaced "+lostID) {
			t.Errorf("replace says %s", out)
		}
		w.more(t, 20)
		for _, old := range []string{"m3", lostID} {
			if out, err := replace(testContext(t), old, "m3", lost.PeerURLs[0]); err != nil {
				t.Errorf("again: %v\n%s", err, out)
			}
		}
		if now := membersOf(t, tg); len(now) != 3 || now["m3"] == nil || now["m3"].ID != fresh {
			t.Errorf("members are %v, with %x in the place of %x", now, fresh, lost.ID)
		}
		for ctx := testContext(t); statusOf(t, tg.client, tg.Members()[2].Endpoint).Header.MemberId != fresh; {
			if ctx.Err() != nil {
				t.Fatal("its endpoint does not speak for the new member")
			}
		}
		w.stop()
		waitHas(t, tg, tg.Members()[2].Endpoint, w.wrote.Load())

		if err := tg.Kill(testContext(t), pieces[0]); err != nil {
			t.Fatal(err)
		}
		if out, err := replace(testContext(t), "m3", "m3", lost.PeerURLs[0]); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("member replace %x", fresh)) {
			t.Errorf("again by name, while the new one is down: %v\n%s", err, out)
		}
		if now := membersOf(t, tg); len(now) != 3 || !slices.Equal(now["m3"].GetPeerURLs(), lost.PeerURLs) {
			t.Errorf("members are %v: the new one was replaced", now)
		}
	}, harness.Compact, harness.Split)
}

// membersOf are the members by name.
func membersOf(t *testing.T, tg *target) map[string]*pb.Member {
	t.Helper()
	list, err := tg.client.MemberList(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	all := make(map[string]*pb.Member)
	for _, m := range list.Members {
		all[m.Name] = m
	}
	return all
}

// loseLog takes the log from the third member, which ends when it is started again.
func loseLog(t *testing.T, tg *target, pieces []string) {
	t.Helper()
	for _, name := range pieces {
		if err := tg.Kill(testContext(t), name); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.RemoveAll(filepath.Join(thirdDir(tg), "consensus")); err != nil {
		t.Fatal(err)
	}
	for _, name := range pieces {
		if err := tg.Restart(name); err != nil {
			t.Fatal(err)
		}
	}
	waitEnded(t, tg, pieces[0])
	if said := tg.Log(pieces[0]); !strings.Contains(said, "this member has lost its log") {
		t.Errorf("%s ended with\n%s", pieces[0], said)
	}
}

// startAnew starts the third member on nothing, as one that joins.
func startAnew(t *testing.T, tg *target, pieces []string) {
	t.Helper()
	for _, p := range tg.Processes() {
		if slices.Contains(pieces, p.Name) {
			if err := tg.Kill(testContext(t), p.Name); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := os.RemoveAll(thirdDir(tg)); err != nil {
		t.Fatal(err)
	}
	join := "--initial-cluster-state=existing"
	if tg.Kind() == harness.Split {
		join = "--join"
	}
	if err := tg.RestartWith(pieces[0], join); err != nil {
		t.Fatal(err)
	}
	for _, name := range pieces[1:] {
		if err := tg.Restart(name); err != nil {
			t.Fatal(err)
		}
	}
}

// thirdDir is where the third member has its data.
func thirdDir(tg *target) string {
	if tg.Kind() == harness.Split {
		return filepath.Join(tg.DataDir("quartet"), "m3")
	}
	return tg.DataDir("m3")
}

func waitEnded(t *testing.T, tg *target, name string) {
	t.Helper()
	runs := func(p harness.Process) bool { return p.Name == name }
	for begin := time.Now(); slices.ContainsFunc(tg.Processes(), runs); time.Sleep(20 * time.Millisecond) {
		if time.Since(begin) > testWithin {
			t.Fatalf("%s still runs", name)
		}
	}
}

// waitMemberAt waits until another member has the address of one, and returns its id.
func waitMemberAt(t *testing.T, tg *target, was *pb.Member) uint64 {
	t.Helper()
	for begin := time.Now(); time.Since(begin) < testWithin; time.Sleep(20 * time.Millisecond) {
		list, err := tg.client.MemberList(testContext(t))
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range list.Members {
			if m.ID != was.ID && slices.Equal(m.PeerURLs, was.PeerURLs) {
				return m.ID
			}
		}
	}
	t.Fatalf("nobody was added at %v", was.PeerURLs)
	return 0
}
