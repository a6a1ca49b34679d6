package datadir

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

// A crash can preserve any state that the test observes, and a start would fence a partly removed engine.
func TestRemoveTakesTheStoreAwayInOneStep(t *testing.T) {
	const files = 2000
	d := &Dir{DataDir: t.TempDir(), Engine: EngineBadger}
	if err := os.Mkdir(d.path(""), 0o700); err != nil {
		t.Fatal(err)
	}
	name := func(i int) string { return filepath.Join(d.path(""), strconv.Itoa(i%files)) }
	for i := range files {
		if err := os.WriteFile(name(i), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	exists := func(path string) bool {
		_, err := os.Stat(path)
		return err == nil
	}
	done := make(chan error, 1)
	go func() { done <- d.Remove() }()
	for i := 0; len(done) == 0; i++ {
		if !exists(name(i)) && exists(d.path("")) {
			t.Error("the engine's directory exists without some of its files")
			break
		}
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(d.DataDir); err != nil || len(left) > 0 {
		t.Errorf("left in the data directory: %v, %v", left, err)
	}
}
