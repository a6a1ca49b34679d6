package simulation

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/seeded"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// reverts bring back bugs that Quartet has had. The simulation seeks a bug only with seeds whose settings can reveal it.
// The edits also make quickTest fail, which is a test of the package in dir.
var reverts = []struct {
	name, settings, symptom string
	edits                   []seeded.Edit
	dir, quickTest          string
}{
	{"term-won-twice", plainSeeds + `.*Latency:(200µs|2ms) SyncTime:30ms Distant:false Nemeses:3`, `has led the term`, []seeded.Edit{
		{File: "consensusd/internal/node/ready.go", From: "case m.GetType() == raftpb.MsgVote:", To: "case false:"},
	}, "consensusd/internal/node", "TestCandidateWaitsForItsDisk"},
	{"abandoned-store-serves", `Theme:rollbacks`, `had been seen|not linearizable|was acknowledged|as its change|ended after revision|has abandoned`, []seeded.Edit{
		{File: "services/lib/logid/logid.go", From: "cmp.Compare(id.Term, o.Term), ", To: ""},
		{File: "services/lib/logid/logid.go", From: "id.Term >= o.Term && ", To: ""},
		{File: "services/lib/logid/logid.go", From: "id.Term == o.Term && sameLeader", To: "true || sameLeader"},
		{File: "services/lib/logid/lineage.go", From: "prefix, shorter, longer := Same, l, o", To: "prefix, shorter, longer := Same, l, o; if true { return Same }"},
		{File: "stored/run.go", From: "start.Unconfirmed = true", To: ""},
		{File: "stored/server.go", From: "return serve(s, g, func(in *instance, g grpc.ServerStreamingServer[T]) error {",
			To: "return serve(s, g, call); return serve(s, g, func(in *instance, g grpc.ServerStreamingServer[T]) error {"},
		{File: "consensusd/instance.go", From: "v.Fed(start)", To: "false"},
		{File: "consensusd/internal/deliver/hub.go", From: "if h.ReadIndex == nil {", To: "if true {"},
	}, "services/lib/logid", "TestCompareAgreesWithTheEntries"},
	{"second-cluster", plainSeeds, `without the cluster's data|acknowledged after the loss|another history`, []seeded.Edit{
		{File: "consensusd/recovery.go", From: "JoinOnly: c.cfg.Join, ", To: ""},
		{File: "consensusd/internal/heal/judge.go", From: "case formedBeside(local, peer):", To: "case false:"},
	}, "consensusd/internal/heal", "TestJudge"},
	{"ready-before-it-votes", plainSeeds, `is ready, but`, []seeded.Edit{
		{File: "gatewayd/internal/health/checks.go", From: "if h.Configured == \"\" {\n\t\treturn nil", To: "if true {\n\t\treturn nil"},
	}, "gatewayd/internal/health", "TestMemberIsNotCaughtUpBeforeItVotes"},
	{"slow-read-abandoned", plainSeeds, `while each read of a store took`, []seeded.Edit{
		{File: "services/store/reader.go", From: "return q.wait(ctx, nil)", To: "return q.wait(ctx, q.overdue)"},
		{File: "services/store/reader.go", From: "return r.link(id).submit(ctx, read, floor).wait(ctx, nil)",
			To: "q := r.link(id).submit(ctx, read, floor); return q.wait(ctx, q.overdue)"},
	}, "services/store", "TestReadEndsWithTheFirstAnswerThoughAllStoresAreSlow"},
	{"frozen-clients-block-reads", plainSeeds, `beside \d+ frozen clients`, []seeded.Edit{
		{File: "gatewayd/internal/flow/claim.go", From: "return own.like(answers) < allowanceBytes", To: "return false"},
		{File: "gatewayd/internal/flow/claim.go", From: "case own[lists] == 0 && r.overdraft == nil:", To: "case false:"},
		{File: "gatewayd/internal/flow/stall.go", From: "return s.ticks >= stallTicks", To: "return false"},
	}, "gatewayd/internal/flow", "TestFrozenConnectionsBlockNobodyAndAreBounded"},
	{"rows-released-early", plainSeeds + `.*BallastBytes:20`, `ballast is corrupt`, []seeded.Edit{
		{File: "stored/internal/read/evaluate.go", From: "result.Body = store.EncodeRange(answer)",
			To: "store.ChunkPool{}.Put(&rows); result.Body = store.EncodeRange(answer)"},
	}, "stored/internal/read", "TestResultsBelongToTheirReceiver"},
	{"forced-while-copying", `Theme: .*Members:3 .*Split:false.*SelfHeal:true`, `without the cluster's data|waited in vain for a (write|quorum)|removed all voters`, []seeded.Edit{
		{File: "consensusd/tools.go", From: "return f, ErrIncomplete", To: "return f, nil"},
	}, "consensusd", "TestForcedRecoveryNeedsCompleteData"},
	{"restored-store-accepts-any-log", `Theme:mistakes.*LogTailEntries:10000`, `had been seen|not linearizable|stores differ`, []seeded.Edit{
		{File: "services/lib/logid/origin.go", From: "return History{Epoch: o.Epoch,", To: "return false && History{Epoch: o.Epoch,"},
		{File: "consensusd/internal/deliver/fit.go", From: "epoch > l.ID.Epoch:", To: "index != 0 && epoch > l.ID.Epoch:"},
		{File: "stored/internal/apply/machine.go", From: "if m.pos.Log.Epoch != 0 && logid.Epoch(r.Epoch)", To: "if m.pos.Log.Index != 0 && logid.Epoch(r.Epoch)"},
	}, "consensusd", "TestLogThatBeganEmptyRefusesRestoredStores"},
	{"log-fills-its-disk", `Theme:mistakes.*LogLagBytes:536870912.*LogDiskBytes:1.*LogBytesMax:0`, `has ended: .*no space left`, []seeded.Edit{
		{File: "consensusd/internal/node/room.go", From: "room := n.deps.Storage.Room()", To: "room := uint64(1 << 40)"},
	}, "consensusd/internal/node", "TestStoppedMemberCostsOnlyAQuarterOfEachDisk"},
	{"old-ancestry-conflicts", `Theme:mistakes.*Split:true.*\{Leaderships:4`, `reports different committed entries|has abandoned`, []seeded.Edit{
		{File: "consensusd/internal/node/conflict.go", From: "return ok && n.deps.Clock.Now() < until",
			To: "return (ok && n.deps.Clock.Now() < until) || n.mayBeOverwrittenBy(n.cluster.logs[from])"},
	}, "consensusd/internal/node", "TestLeaderYieldsOnlyToAPeerWhoseAncestryIsKnown"},
}

func TestRevertsMatchTheSources(t *testing.T) {
	for _, r := range reverts {
		t.Run(r.name, func(t *testing.T) { seeded.Overlay(t, r.edits) })
	}
}

func TestRevertedFixesFailQuickTests(t *testing.T) {
	tier.Slow.Require(t)
	t.Setenv("QUARTET_TESTS", "") // a test of a group is not quick
	for _, r := range reverts {
		t.Run(r.name, func(t *testing.T) {
			out, err := exec.CommandContext(t.Context(), "go", "test", "-short", "-vet=off", "-timeout=1m",
				"-overlay", seeded.Overlay(t, r.edits), "-run", "^"+r.quickTest+"$", filepath.Join(seeded.Repository, r.dir)).CombinedOutput()
			if !strings.Contains(string(out), "--- FAIL: "+r.quickTest+" (") {
				t.Errorf("%s did not report a failure; go test returned %v:\n%s", r.quickTest, err, out)
			}
		})
	}
}

func TestRevertedFixesAreFound(t *testing.T) {
	tier.Seeded.Require(t)
	for _, r := range reverts {
		t.Run(r.name, func(t *testing.T) {
			expectFinding(t, build(t, r.edits), r.settings, regexp.MustCompile(r.symptom))
		})
	}
}
