package simulation

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/planted"
)

// plantedWithin is the real time in which random seeds must find a planted bug.
const plantedWithin = 10 * time.Minute

// symptoms identify the planted bugs among the findings.
var symptoms = map[planted.Fault]*regexp.Regexp{
	planted.StaleRead:      regexp.MustCompile(`had been seen|not linearizable|without the cluster's data`),
	planted.LostEvent:      regexp.MustCompile(`as its change \d+, which was|and done at \[\]`),
	planted.ExpiredTooSoon: regexp.MustCompile(`ended \S+ before the time`),
	planted.AppliedTwice:   regexp.MustCompile(`was done \d+ times`),
	planted.SkippedSync:    regexp.MustCompile(`has led the term|was acknowledged`),
}

func TestPlantedBugsAreFound(t *testing.T) {
	tier.Seeded.Require(t)
	program := filepath.Join(t.TempDir(), "planted.test")
	if out, err := exec.CommandContext(t.Context(), "go", "test", "-c", "-tags", "planted", "-o", program).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for bug, symptom := range symptoms {
		t.Run(string(bug), func(t *testing.T) {
			t.Setenv("QUARTET_PLANTED", string(bug))
			found := false
			campaign(t, program, plantedWithin, func(seed uint64, r Result, dir string) bool {
				check(os.RemoveAll(dir))
				t.Logf("seed %d: %.500s", seed, r.Finding)
				found = symptom.MatchString(r.Finding)
				return !found
			})
			if !found {
				t.Errorf("no finding matched %q within %v", symptom, plantedWithin)
			}
		})
	}
}
