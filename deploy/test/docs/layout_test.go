package docs

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
	"github.com/quartet-kv/quartet/deploy/test/lint"
)

func TestHouseRules(t *testing.T) {
	testcache.Disable()
	root, err := filepath.Abs(repository)
	if err != nil {
		t.Fatal(err)
	}
	violations, err := lint.Check(root)
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range violations {
		t.Error(v)
	}
}

// TestProgramLinksNoTestCode checks the imports of every package in the program, including those of other projects.
func TestProgramLinksNoTestCode(t *testing.T) {
	testcache.Disable()
	const deploy = "github.com/quartet-kv/quartet/deploy"
	list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", `{{.ImportPath}} {{join .Imports " "}}`, deploy+"/cmd/quartet")
	list.Stderr = t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(out)) {
		importer, imports, _ := strings.Cut(line, " ")
		for path := range strings.FieldsSeq(imports) {
			if path == "testing" || strings.HasPrefix(path+"/", deploy+"/test/") {
				t.Errorf("the program links %s, which imports %s", importer, path)
			}
		}
	}
}
