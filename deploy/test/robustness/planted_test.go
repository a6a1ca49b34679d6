package robustness

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/seeded"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

const (
	// plantedLasts is a round, of which there are as many as it takes.
	plantedLasts = 5 * time.Second
	roundsMax    = 10
)

// seededBugs has, for each bug, the fault that exposes it and the finding that identifies it.
var seededBugs = map[seeded.Bug]struct {
	fault   string
	symptom *regexp.Regexp
}{
	seeded.StaleRead:      {"process", regexp.MustCompile(`was at revision \d+, after revision \d+ had been seen`)},
	seeded.LostEvent:      {"process", regexp.MustCompile(`^the watcher at \S+ got .* as its change \d+, which was |was acknowledged at revision \d+, and done at \[\]`)},
	seeded.ExpiredTooSoon: {"process", regexp.MustCompile(`^the lease of \S+ ended \S+ before the time`)},
	seeded.AppliedTwice:   {"all-stores", regexp.MustCompile(`was done \d+ times`)},
}

// TestFaultsAreFound builds faults into the program, one at a time, each of which
// must be found.
func TestFaultsAreFound(t *testing.T) {
	tier.Seeded.Require(t)
	if testing.Short() || harness.Instrumented {
		t.Skip("it takes a minute, and shows nothing else with -short and with the race detector")
	}
	bins := harness.NewBinaries(t.TempDir())
	bins.Quartet = ""
	bins.Overlay = seeded.Overlay(t, seeded.Planted())
	for name, bug := range seededBugs {
		t.Run(string(name), func(t *testing.T) {
			t.Setenv(seeded.Variable, string(name))
			for range roundsMax {
				findings := run(t, trial{kind: harness.Split, bins: bins, lasts: plantedLasts, faults: []string{bug.fault}})
				if i := slices.IndexFunc(findings, bug.symptom.MatchString); i >= 0 {
					t.Logf("found: %s", findings[i])
					return
				}
				t.Logf("no finding of this round is the seeded bug: %q", findings)
			}
			t.Errorf("no finding matched %q in %d rounds", bug.symptom, roundsMax)
		})
	}
}

// TestSkippedSyncIsFound by the power cuts that the log is tested with.
func TestSkippedSyncIsFound(t *testing.T) {
	tier.Seeded.Require(t)
	if testing.Short() || harness.Instrumented {
		t.Skip("it compiles another test")
	}
	test := filepath.Join(t.TempDir(), "raftlog.test")
	const log = "github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	overlay := seeded.Overlay(t, seeded.Planted())
	if out, err := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", test, log).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	powerCuts := func(bug seeded.Bug) (string, error) {
		cmd := exec.CommandContext(t.Context(), test, "-test.run", "TestPowerCutsKeepWhatWasAcknowledged")
		cmd.Dir = t.TempDir() // where it keeps what failed
		cmd.Env = append(cmd.Environ(), seeded.Variable+"="+string(bug))
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if out, err := powerCuts(""); err != nil {
		t.Fatalf("the test fails without the seeded bug: %v\n%s", err, out)
	}
	// The log either lacks acknowledged entries after the power cut, or notices that they are gone.
	symptom := regexp.MustCompile(`recovered what was never there|open: .*(corrupt|damaged)`)
	if out, err := powerCuts(seeded.SkippedSync); err == nil || !symptom.MatchString(out) {
		t.Errorf("the loss of acknowledged entries was not found: %v\n%s", err, out)
	}
}
