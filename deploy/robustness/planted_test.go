package robustness

import (
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/harness"
	"github.com/quartet-kv/quartet/services/planted"
)

const (
	// plantedLasts is a round, of which there are as many as it takes.
	plantedLasts = 5 * time.Second
	roundsMax    = 10
)

// TestFaultsAreFound builds faults into the program, one at a time, each of which
// must be found.
func TestFaultsAreFound(t *testing.T) {
	if testing.Short() || harness.Instrumented {
		t.Skip("it takes a minute, and shows nothing else with -short and with the race detector")
	}
	bins := harness.NewBinaries(t.TempDir())
	bins.Quartet, bins.Tags = "", []string{"planted"}
	for name, disturbed := range map[planted.Fault]string{
		planted.StaleRead: "process", planted.LostEvent: "process", planted.ExpiredTooSoon: "process",
		planted.AppliedTwice: "all-stores",
	} {
		t.Run(string(name), func(t *testing.T) {
			t.Setenv("QUARTET_PLANTED", string(name))
			for range roundsMax {
				if findings := run(t, trial{kind: harness.Split, bins: bins, lasts: plantedLasts, faults: []string{disturbed}}); len(findings) > 0 {
					t.Logf("found: %s", findings[0])
					return
				}
			}
			t.Errorf("nothing was found in %d rounds", roundsMax)
		})
	}
}

// TestSkippedSyncIsFound by the power cuts that the log is tested with.
func TestSkippedSyncIsFound(t *testing.T) {
	if testing.Short() || harness.Instrumented {
		t.Skip("it compiles another test")
	}
	t.Setenv("QUARTET_PLANTED", string(planted.SkippedSync))
	test := filepath.Join(t.TempDir(), "raftlog.test")
	const log = "github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	if out, err := exec.CommandContext(t.Context(), "go", "test", "-c", "-tags", "planted", "-o", test, log).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	run := exec.CommandContext(t.Context(), test, "-test.run", "TestPowerCutsKeepWhatWasAcknowledged")
	run.Dir = t.TempDir() // where it keeps what failed
	if out, err := run.CombinedOutput(); err == nil {
		t.Errorf("nothing was found:\n%s", out)
	}
}
