package docs

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
)

const repository = "../../.."

// fence matches a fenced code block. Its groups are the indentation, the language and the content.
var fence = regexp.MustCompile("(?ms)^( *)```([a-z]*)\n(.*?)\n *```$")

// findFiles returns the files below root whose names end in suffix. It skips hidden directories.
func findFiles(t *testing.T, root, suffix string) (paths []string) {
	t.Helper()
	testcache.Disable()
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && path != root && strings.HasPrefix(entry.Name(), "."):
			return filepath.SkipDir
		case !entry.IsDir() && strings.HasSuffix(path, suffix):
			paths = append(paths, path)
		}
		return nil
	})
	if err != nil || len(paths) == 0 {
		t.Fatalf("found %d files *%s below %s: %v", len(paths), suffix, root, err)
	}
	return paths
}

func readText(t *testing.T, path string) string {
	t.Helper()
	testcache.Disable()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
