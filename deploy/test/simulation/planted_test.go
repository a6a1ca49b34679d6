package simulation

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/seeded"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// plantedRunsMax is the number of random seeds within which a planted bug must be found.
const plantedRunsMax = 500

// plainSeeds have compact members and no theme. Some bugs need an action or a monitor that the other seeds lack.
const plainSeeds = `Theme: .*Split:false`

// symptoms identify the planted bugs among the findings.
var symptoms = map[seeded.Bug]*regexp.Regexp{
	seeded.StaleRead:            regexp.MustCompile(`had been seen|not linearizable|without the cluster's data`),
	seeded.LostEvent:            regexp.MustCompile(`as its change \d+, which was|and done at \[\]`),
	seeded.ExpiredTooSoon:       regexp.MustCompile(`ended \S+ before the time`),
	seeded.AppliedTwice:         regexp.MustCompile(`was done \d+ times`),
	seeded.SkippedAtHandover:    regexp.MustCompile(`after a hand-over|as its change \d+, which was`),
	seeded.RenewedWithoutQuorum: regexp.MustCompile(`renewed a lease without a quorum|ended \S+ before the time`),
	seeded.LaterRoundsAnswered:  regexp.MustCompile(`had been seen|not linearizable`),
	seeded.ShortAuthTerm:        regexp.MustCompile(`accepts a revoked token for a serializable read`),
	seeded.SkippedSync:          regexp.MustCompile(`has led the term|was acknowledged|has lost (entries|its log)`),
}

func TestPlantedBugsAreFound(t *testing.T) {
	tier.Seeded.Require(t)
	program := build(t, seeded.Planted())
	for bug, symptom := range symptoms {
		t.Run(string(bug), func(t *testing.T) {
			t.Setenv(seeded.Variable, string(bug))
			expectFinding(t, program, plainSeeds, symptom)
		})
	}
}

// build compiles the simulation from the edited sources, and returns the program.
func build(t *testing.T, edits []seeded.Edit) string {
	overlay := seeded.Overlay(t, edits)
	program := filepath.Join(t.TempDir(), "simulation.test")
	if out, err := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", program).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return program
}

// expectFinding runs random seeds with matching settings until a finding matches the symptom.
func expectFinding(t *testing.T, program, matching string, symptom *regexp.Regexp) {
	found := false
	next := func(run uint64) (uint64, bool) { return randomSeed(t, matching), run <= plantedRunsMax }
	campaign(t, program, next, func(seed uint64, r Result, dir string) bool {
		t.Logf("seed %d: %.500s", seed, r.Finding)
		if found = symptom.MatchString(r.Finding); found {
			check(os.RemoveAll(dir))
		} else {
			t.Logf("this is another symptom; its files stay in %s", dir)
		}
		return !found
	})
	if !found {
		t.Errorf("no finding matched %q in %d runs", symptom, plantedRunsMax)
	}
}
