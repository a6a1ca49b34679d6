package seeded

import (
	"os/exec"
	"path/filepath"
	"testing"
)

// The tests that seek the bugs run rarely. This test notices at once when a change of the source breaks an edit.
func TestPlantedBugsCompile(t *testing.T) {
	args := []string{"build", "-overlay", Overlay(t, Planted())}
	for _, e := range planted {
		args = append(args, filepath.Join(Repository, filepath.Dir(e.File)))
	}
	if out, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput(); err != nil {
		t.Fatalf("the edited sources do not compile: %v\n%s", err, out)
	}
}
