// Package seeded puts known bugs into a build, so that a test can show that the checks find them.
//
// A bug is a list of edits to the source. The go command compiles the edited copies through an overlay, so the
// repository stays unchanged.
package seeded

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
)

// Repository is the root of the repository, relative to a package in deploy/test.
const Repository = "../../.."

// Edit replaces a text that occurs once in a source file. File is relative to the root of the repository.
type Edit struct{ File, From, To string }

// Overlay applies the edits to copies of the sources, and returns the file for the go command's flag -overlay.
// It fails the test if an edit does not match exactly once.
func Overlay(t *testing.T, edits []Edit) string {
	t.Helper()
	testcache.Disable()
	overlay, err := writeOverlay(t.TempDir(), edits)
	if err != nil {
		t.Fatal(err)
	}
	return overlay
}

func writeOverlay(dir string, edits []Edit) (string, error) {
	root, err := filepath.Abs(Repository)
	if err != nil {
		return "", err
	}
	copies := map[string]string{}
	for i, e := range edits {
		source := filepath.Join(root, e.File)
		if copies[source] == "" {
			copies[source] = source
		}
		content, err := os.ReadFile(copies[source])
		if err != nil {
			return "", err
		}
		text := string(content)
		if n := strings.Count(text, e.From); n != 1 {
			return "", fmt.Errorf("%s has %q %d times; adapt the edit to the present code", e.File, e.From, n)
		}
		copies[source] = filepath.Join(dir, fmt.Sprint(i, ".go"))
		if err := os.WriteFile(copies[source], []byte(strings.Replace(text, e.From, e.To, 1)), 0o600); err != nil {
			return "", err
		}
	}
	content, err := json.Marshal(struct{ Replace map[string]string }{copies})
	if err != nil {
		return "", err
	}
	overlay := filepath.Join(dir, "overlay.json")
	return overlay, os.WriteFile(overlay, content, 0o600)
}
