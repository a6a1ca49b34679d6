package robustness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/machines"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

const (
	scriptWithin = 10 * time.Minute
	// scriptPause limits the clients to about 100 calls per second. A script needs calls in flight, but no saturation.
	scriptPause = 60 * time.Millisecond
	busyPause   = 4 * time.Millisecond
	waitsLine   = "this member has no usable Raft log and waits"
)

var modes = []harness.Kind{harness.Compact, harness.Split}

// binaries has the program that all scripts share.
var binaries *harness.Binaries

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "robustness-bin-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	binaries = harness.NewBinaries(dir)
	m.Run()
}

// runScript runs a scripted trial, by default under a light load, and fails the test for each finding.
func runScript(t *testing.T, scripted trial) {
	scripted.bins = binaries
	scripted.lasts = scriptWithin
	scripted.pause = cmp.Or(scripted.pause, scriptPause)
	for _, finding := range run(t, scripted) {
		t.Error(finding)
	}
}

// inBothModes runs a scripted trial on a compact and then on a split cluster.
func inBothModes(t *testing.T, scripted trial) {
	for _, scripted.kind = range modes {
		t.Run(string(scripted.kind), func(t *testing.T) { runScript(t, scripted) })
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// stepContext limits one step of a script.
func stepContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), healWithin)
	t.Cleanup(cancel)
	return ctx
}

func leaderOf(t *testing.T, s *scene) harness.Member {
	t.Helper()
	n, _, err := s.Leader(stepContext(t))
	must(t, err)
	return s.Members()[n-1]
}

func TestWipedMembersHeal(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	inBothModes(t, trial{pause: busyPause, script: func(t *testing.T, s *scene) {
		for _, m := range s.Members() {
			must(t, s.wipe(m.Name, false))
		}
		must(t, s.wipe(leaderOf(t, s).Name, false))
		must(t, s.wipe(leaderOf(t, s).Name, true))
	}})
}

func TestDamagedFilesHeal(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	for turn, d := range []damage{flipped, truncated, deleted, rolledBack} {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			inBothModes(t, trial{script: func(t *testing.T, s *scene) {
				d.toEach(t, s, share(d.targets("badger"), s.Kind(), turn, tier.Large))
			}})
		})
	}
}

func TestUnreadableFilesHeal(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	const unneeded = "store/badger/SYNCED" // no repair rewrites it, so its bad sector remains until the next damage
	onOwnMachines(t, func(t *testing.T, s *scene) {
		unreadable.toEach(t, s, share(unreadable.targets("badger"), s.Kind(), 0, tier.Large))
		must(t, s.damage(0, unneeded, unreadable))
		must(t, s.damage(0, unneeded, truncated))
	})
}

// onOwnMachines is inBothModes with a simulated network and simulated disks.
func onOwnMachines(t *testing.T, script func(*testing.T, *scene)) {
	programs, err := binaries.Environment(t.Context(), []harness.Kind{harness.Compact})
	must(t, err)
	own, err := machines.InOwnNamespaces(t, programs...)
	if errors.Is(err, machines.ErrUnavailable) && os.Getenv("CI") == "" {
		t.Skip(err)
	}
	if must(t, err); own {
		inBothModes(t, trial{own: true, script: script})
	}
}

// share returns the cases that a mode runs. The two modes take turns, so that each case runs once, and turn selects the
// mode that begins. If the group full is selected, both modes run all cases.
func share(cases []string, mode harness.Kind, turn int, full tier.Group) (own []string) {
	for i, c := range cases {
		if full.Selected() || modes[(turn+i)%len(modes)] == mode {
			own = append(own, c)
		}
	}
	return own
}

// toEach damages one kind of file of m1 after the other. After a failure it continues with a wiped m1.
func (d damage) toEach(t *testing.T, s *scene, targets []string) {
	for _, target := range targets {
		t.Run(strings.ReplaceAll(target, "/", ":"), func(t *testing.T) {
			if err := s.damage(0, target, d); err != nil {
				t.Errorf("%v\n%s", err, s.LogTails(5))
				must(t, errors.Join(s.Wipe(stepContext(t), "m1"), s.RestartMember("m1")))
			}
		})
	}
}

func TestGrowByStartingAndShrink(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	inBothModes(t, trial{members: 1, script: func(t *testing.T, s *scene) {
		for len(s.Members()) < 5 {
			must(t, errors.Join(s.StartMember(), s.StartMember()))
			must(t, s.waitIntact(stepContext(t)))
		}
		for _, member := range []string{"m5", "m4"} {
			ctx := stepContext(t)
			id, err := s.WaitVoter(ctx, member, 0)
			must(t, err)
			s.Forget(member)
			must(t, s.operate(func(ctx context.Context, cl *clientv3.Client) error {
				_, err := cl.MemberRemove(ctx, id)
				if errors.Is(err, rpctypes.ErrMemberNotFound) { // an earlier attempt succeeded
					return nil
				}
				return err
			}))
			exited := func() bool { return !s.runs(s.DataProcesses(member)[0]) }
			must(t, until(ctx, "the exit of the removed "+member, exited))
			must(t, s.RestartMember(member))
			must(t, until(ctx, "the exit of the restarted "+member, exited))
			must(t, s.waitIntact(ctx))
		}
	}})
}

// The leader survives, because only the leader is sure to have every acknowledged write.
func TestTwoWipedMembersWaitForTheOperator(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	inBothModes(t, trial{script: func(t *testing.T, s *scene) {
		ctx := stepContext(t)
		must(t, until(ctx, "some writes", func() bool { return s.load.Seen() > 100 }))
		survivor := leaderOf(t, s)
		wiped := slices.DeleteFunc(slices.Clone(s.Members()), func(m harness.Member) bool { return m == survivor })
		for _, m := range wiped {
			must(t, s.Wipe(ctx, m.Name))
		}
		for _, m := range wiped {
			startWaiting(t, s, m.Name)
		}
		var status string
		if until(ctx, "the advice", func() bool {
			status = fmt.Sprint(s.Quartet(ctx, "status", "--endpoints="+survivor.Endpoint))
			return strings.Contains(status, "--force-new-cluster")
		}) != nil {
			t.Fatalf("the status of the survivor does not say what to do:\n%s", status)
		}
		must(t, s.whileStopped(ctx, survivor.Name, "*", func() error {
			// The empty majority must not form a cluster while the survivor is down either.
			must(t, s.Wipe(ctx, wiped[0].Name))
			startWaiting(t, s, wiped[0].Name)
			// A gateway that outlives a forced recovery cancels its watches. After a restart the watchers
			// resume, and so check that the history has survived.
			for _, p := range s.Processes() {
				if strings.HasPrefix(p.Name, "gatewayd") {
					must(t, errors.Join(s.Kill(ctx, p.Name), s.Restart(p.Name)))
				}
			}
			_, err := s.Quartet(ctx, "member", "recover", "--force-new-cluster", "--data-dir", s.MemberDir(survivor.Name))
			return err
		}))
		must(t, s.waitIntact(ctx))
	}})
}

// startWaiting starts an empty member, which must neither form nor join a cluster.
func startWaiting(t *testing.T, s *scene, member string) {
	t.Helper()
	waits := s.logsNext(s.DataProcesses(member)[0], waitsLine)
	must(t, s.RestartMember(member))
	must(t, until(stepContext(t), member+" to log that it waits", waits))
}

// TestEmptyMembersFormOneCluster starts the members in every order. Each member is the last one in both modes.
func TestEmptyMembersFormOneCluster(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	orders := []string{"m1,m2,m3", "m2,m1,m3", "m3,m1,m2", "m1,m3,m2", "m2,m3,m1", "m3,m2,m1"}
	for _, mode := range modes {
		for _, order := range share(orders, mode, 0, tier.Large) {
			t.Run(string(mode)+","+order, func(t *testing.T) { formInOrder(t, mode, strings.Split(order, ",")) })
		}
	}
}

// formInOrder empties all members of a cluster, and starts them one by one under load.
func formInOrder(t *testing.T, mode harness.Kind, names []string) {
	prepare := func(t *testing.T, s *scene) {
		ctx := stepContext(t)
		for _, member := range names {
			must(t, s.Wipe(ctx, member))
		}
		for _, p := range s.Processes() { // no daemon may remember the first cluster
			must(t, errors.Join(s.Kill(ctx, p.Name), s.Restart(p.Name)))
		}
	}
	script := func(t *testing.T, s *scene) {
		ctx := stepContext(t)
		startWaiting(t, s, names[0])
		startWaiting(t, s, names[1])
		must(t, s.RestartMember(names[2]))
		must(t, s.waitIntact(ctx))
		must(t, until(ctx, "some writes", func() bool { return s.load.Seen() > 100 }))
	}
	runScript(t, trial{kind: mode, prepare: prepare, script: script})
}
