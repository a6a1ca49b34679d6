package simulation

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// repository is the directory to which the paths of the reverts are relative.
const repository = "../../.."

// edit replaces a text that occurs once in a source file.
type edit struct{ file, from, to string }

// reverts bring back bugs that Quartet has had. The simulation seeks a bug only with seeds whose settings can reveal it.
// The edits also make quickTest fail, which is a test of the package in dir.
var reverts = []struct {
	name, settings, symptom string
	edits                   []edit
	dir, quickTest          string
}{
	{"term-won-twice", plainSeeds + `.*Latency:(200µs|2ms) SyncTime:30ms Distant:false Nemeses:3`, `has led the term`, []edit{
		{"consensusd/internal/node/ready.go", "case m.GetType() == raftpb.MsgVote:", "case false:"},
	}, "consensusd/internal/node", "TestCandidateWaitsForItsDisk"},
	{"abandoned-store-serves", `Theme:rollbacks`, `had been seen|not linearizable|was acknowledged|as its change|ended after revision|has abandoned`, []edit{
		{"services/lib/logid/logid.go", "cmp.Compare(id.Term, o.Term), ", ""},
		{"services/lib/logid/logid.go", "id.Term >= o.Term && ", ""},
		{"services/lib/logid/logid.go", "id.Term == o.Term && sameLeader", "true || sameLeader"},
		{"services/lib/logid/lineage.go", "prefix, shorter, longer := Same, l, o", "prefix, shorter, longer := Same, l, o; if true { return Same }"},
		{"stored/run.go", "start.Unconfirmed = true", ""},
		{"stored/server.go", "return serve(s, g, func(in *instance, g grpc.ServerStreamingServer[T]) error {",
			"return serve(s, g, call); return serve(s, g, func(in *instance, g grpc.ServerStreamingServer[T]) error {"},
		{"consensusd/instance.go", "v.Fed(start)", "false"},
		{"consensusd/internal/deliver/hub.go", "if h.ReadIndex == nil {", "if true {"},
	}, "services/lib/logid", "TestCompareAgreesWithTheEntries"},
	{"second-cluster", plainSeeds, `without the cluster's data|acknowledged after the loss|another history`, []edit{
		{"consensusd/recovery.go", "JoinOnly: c.cfg.Join, ", ""},
		{"consensusd/internal/heal/judge.go", "case formedBeside(local, peer):", "case false:"},
	}, "consensusd/internal/heal", "TestJudge"},
	{"ready-before-it-votes", plainSeeds, `is ready, but`, []edit{
		{"gatewayd/internal/health/checks.go", "if h.Configured == \"\" {\n\t\treturn nil", "if true {\n\t\treturn nil"},
	}, "gatewayd/internal/health", "TestMemberIsNotCaughtUpBeforeItVotes"},
	{"slow-read-abandoned", plainSeeds, `while each read of a store took`, []edit{
		{"services/store/reader.go", "return q.wait(ctx, nil)", "return q.wait(ctx, q.overdue)"},
		{"services/store/reader.go", "return r.link(id).submit(ctx, read, floor).wait(ctx, nil)",
			"q := r.link(id).submit(ctx, read, floor); return q.wait(ctx, q.overdue)"},
	}, "services/store", "TestReadEndsWithTheFirstAnswerThoughAllStoresAreSlow"},
	{"frozen-clients-block-reads", plainSeeds, `beside \d+ frozen clients`, []edit{
		{"gatewayd/internal/flow/claim.go", "return own.like(answers) < allowanceBytes", "return false"},
		{"gatewayd/internal/flow/claim.go", "case own[lists] == 0 && r.overdraft == nil:", "case false:"},
		{"gatewayd/internal/flow/stall.go", "return s.ticks >= stallTicks", "return false"},
	}, "gatewayd/internal/flow", "TestFrozenConnectionsBlockNobodyAndAreBounded"},
	{"rows-released-early", plainSeeds + `.*BallastBytes:20`, `ballast is corrupt`, []edit{
		{"stored/internal/read/evaluate.go", "result.Body = store.EncodeRange(answer)",
			"store.ChunkPool{}.Put(&rows); result.Body = store.EncodeRange(answer)"},
	}, "stored/internal/read", "TestResultsBelongToTheirReceiver"},
	{"forced-while-copying", `Theme: .*Members:3 .*Split:false.*SelfHeal:true`, `without the cluster's data|waited in vain for a (write|quorum)|removed all voters`, []edit{
		{"consensusd/tools.go", "return f, ErrIncomplete", "return f, nil"},
	}, "consensusd", "TestForcedRecoveryNeedsCompleteData"},
	{"restored-store-accepts-any-log", `Theme:mistakes.*LogTailEntries:10000`, `had been seen|not linearizable|stores differ`, []edit{
		{"services/lib/logid/origin.go", "return History{Epoch: o.Epoch,", "return false && History{Epoch: o.Epoch,"},
		{"stored/internal/apply/machine.go", "if m.pos.Log.Epoch != 0 && logid.Epoch(r.Epoch)", "if m.pos.Log.Index != 0 && logid.Epoch(r.Epoch)"},
	}, "consensusd", "TestLogThatBeganEmptyRefusesRestoredStores"},
	{"log-fills-its-disk", `Theme:mistakes.*LogLagBytes:536870912.*LogDiskBytes:1.*LogBytesMax:0`, `has ended: .*no space left`, []edit{
		{"consensusd/internal/node/room.go", "room := n.deps.Storage.Room()", "room := uint64(1 << 40)"},
	}, "consensusd/internal/node", "TestStoppedMemberCostsOnlyAQuarterOfEachDisk"},
	{"old-ancestry-conflicts", `Theme:mistakes.*Split:true.*\{Leaderships:4`, `reports different committed entries|has abandoned`, []edit{
		{"consensusd/internal/node/conflict.go", "return ok && n.deps.Clock.Now() < until",
			"return (ok && n.deps.Clock.Now() < until) || n.mayBeOverwrittenBy(n.cluster.logs[from])"},
	}, "consensusd/internal/node", "TestLeaderYieldsOnlyToAPeerWhoseAncestryIsKnown"},
}

func TestRevertsMatchTheSources(t *testing.T) {
	for _, r := range reverts {
		t.Run(r.name, func(t *testing.T) { writeOverlay(t, r.edits) })
	}
}

func TestRevertedFixesFailQuickTests(t *testing.T) {
	tier.Slow.Require(t)
	t.Setenv("QUARTET_TESTS", "") // a test of a group is not quick
	for _, r := range reverts {
		t.Run(r.name, func(t *testing.T) {
			out, err := exec.CommandContext(t.Context(), "go", "test", "-short", "-vet=off", "-timeout=1m",
				"-overlay", writeOverlay(t, r.edits), "-run", "^"+r.quickTest+"$", filepath.Join(repository, r.dir)).CombinedOutput()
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
			expectFinding(t, build(t, "-overlay", writeOverlay(t, r.edits)), r.settings, regexp.MustCompile(r.symptom))
		})
	}
}

// writeOverlay returns a file that makes the go command compile edited copies of the sources.
func writeOverlay(t *testing.T, edits []edit) string {
	dir, copies := t.TempDir(), map[string]string{}
	for i, e := range edits {
		source := must(filepath.Abs(filepath.Join(repository, e.file)))
		if copies[source] == "" {
			copies[source] = source
		}
		text := string(must(os.ReadFile(copies[source])))
		if n := strings.Count(text, e.from); n != 1 {
			t.Fatalf("%s has %q %d times; adapt the edit to the present code", e.file, e.from, n)
		}
		copies[source] = filepath.Join(dir, fmt.Sprint(i, ".go"))
		check(os.WriteFile(copies[source], []byte(strings.Replace(text, e.from, e.to, 1)), 0o600))
	}
	overlay := filepath.Join(dir, "overlay.json")
	check(os.WriteFile(overlay, must(json.Marshal(struct{ Replace map[string]string }{copies})), 0o600))
	return overlay
}
