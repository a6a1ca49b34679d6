package lint_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/services/lint"
)

func TestHouseRules(t *testing.T) {
	root, err := filepath.Abs("../..")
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

func TestEachRuleCatchesItsViolation(t *testing.T) {
	for name, c := range map[string]struct{ path, source, want string }{
		"edge":    {"leased/a.go", "// Package a is one.\npackage a\nimport _ \"github.com/quartet-kv/quartet/stored\"\n", "may not import stored"},
		"layer":   {"stored/internal/engine/a/a.go", "package a\nimport _ \"github.com/quartet-kv/quartet/stored/internal/row\"\n", "higher layer"},
		"comment": {"stored/a.go", "package a\n", "no package comment"},
		"length":  {"stored/a.go", "// Package a is one.\npackage a\n" + strings.Repeat("\n", 801), "split the file"},
		"file":    {"stored/util.go", "// Package a is one.\npackage a\n", "file name is too generic"},
		"folder":  {"stored/helpers/a.go", "// Package a is one.\npackage a\n", "folder name is too generic"},
		"init":    {"stored/a.go", "// Package a is one.\npackage a\nfunc init() {}\n", "init function"},
		"todo":    {"stored/a.go", "// Package a is one.\npackage a\n// TO" + "DO later\n", "needs an owner"},
		"core":    {"services/session/a.go", "// Package session is one.\npackage session\n", "package comment has 1 lines"},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			path := filepath.Join(root, c.path)
			if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte(c.source), 0o644); err != nil {
				t.Fatal(err)
			}
			violations, err := lint.Check(root)
			if err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(strings.Join(violations, "\n"), c.want) {
				t.Errorf("want a violation with %q, got %q", c.want, violations)
			}
		})
	}
}

// TestTestingPageNamesWhatExists checks the tests that the page on testing and the tables of etcd's bugs name.
func TestTestingPageNamesWhatExists(t *testing.T) {
	var record []byte
	for _, page := range []string{"contributing/testing.md", "reference/etcd-bugs.md"} {
		text, err := os.ReadFile("../../deploy/docs/" + page)
		if err != nil {
			t.Fatal(err)
		}
		record = append(record, text...)
	}
	var tests strings.Builder
	err := filepath.WalkDir("../..", func(path string, _ os.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		tests.Write(source)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	named := regexp.MustCompile("`(Test[A-Za-z0-9]+)`").FindAllSubmatch(record, -1)
	if len(named) == 0 {
		t.Fatal("it names no tests")
	}
	for _, name := range named {
		if !strings.Contains(tests.String(), "func "+string(name[1])+"(") {
			t.Errorf("there is no %s", name[1])
		}
	}
	for _, name := range regexp.MustCompile("`([a-z_]+\\.txt)`").FindAllSubmatch(record, -1) {
		if found, err := filepath.Glob("../../*/internal/*/testdata/scenarios/" + string(name[1])); err != nil || len(found) == 0 {
			t.Errorf("there is no %s: %v", name[1], err)
		}
	}
}
