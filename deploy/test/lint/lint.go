// Package lint checks the repository's structural rules, which the compiler does not enforce. A test runs
// Check on the whole repository. The rules are:
//
//   - Imports between modules follow the order proto, services, daemons, deploy. No daemon imports another.
//   - The libraries in services/lib and services/internal import no contract or client of services.
//   - No package of stored imports a higher layer, except in tests.
//   - Every package has a package comment. Core packages need a detailed one.
//   - No file is longer than fileLinesMax lines, unless it is generated.
//   - No file or folder has a generic name such as "util".
//   - There are no init functions.
//   - Every to-do comment names an owner.
package lint

import (
	"bufio"
	"bytes"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Limits of the rules.
const (
	fileLinesMax    = 800 // a longer file hides a seam
	docLinesMin     = 15  // of a core package's comment
	modulePrefix    = "github.com/quartet-kv/quartet/"
	generatedMarker = "DO NOT EDIT."
)

// edges says which of our modules each may import: imports run to the left, and
// only deploy knows daemons.
var edges = map[string][]string{
	"proto":      {},
	"services":   {"proto"},
	"consensusd": {"proto", "services"},
	"stored":     {"proto", "services"},
	"leased":     {"proto", "services"},
	"gatewayd":   {"proto", "services"},
	"deploy":     {"proto", "services", "consensusd", "stored", "leased", "gatewayd"},
}

// isLibrary reports whether a file or a package belongs to the shared libraries.
func isLibrary(path string) bool {
	return strings.HasPrefix(path, "services/lib/") || strings.HasPrefix(path, "services/internal/")
}

// storedLayers lists the folders of stored and stored/internal by layer, from the bottom up. All other packages of
// stored belong to the layer above these, serving. Only offline is higher, so that the daemon cannot import the tools.
var storedLayers = [][]string{
	{"engine", "checked", "diskspace", "extsort"},                  // files
	{"rowstore", "segment", "row", "scrub"},                        // rows
	{"apply", "outcome", "mvcc", "compact", "etcdfile", "datadir"}, // the state machine
}

// storedLayer returns the layer of a file or a package of stored.
func storedLayer(path string) int {
	folder, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(path, "stored/"), "internal/"), "/")
	if folder == "offline" {
		return len(storedLayers) + 1
	}
	for i, layer := range storedLayers {
		if slices.Contains(layer, folder) {
			return i
		}
	}
	return len(storedLayers)
}

// core packages are those whose comment must explain promise, stages,
// invariants and ownership.
var core = []string{
	"services/lib/inproc", "services/session", "services/bus", "services/consensus", "services/store", "services/lease", "services/lib/keyspace",
	"consensusd/internal/node", "consensusd/internal/raftlog",
	"stored/engine", "stored/internal/apply",
	"leased/internal/lessor", "gatewayd/internal/watch", "gatewayd/internal/cache",
}

// bannedNames say nothing about what a folder or file holds.
var bannedNames = regexp.MustCompile(`^(common|utils?|helpers?|impl|managers?|misc|entity|entities)(_test)?(\.go)?$`)

// todo must name an owner, so that somebody can be asked.
var todo = regexp.MustCompile(`\b(TODO|FIXME|XXX)\b`)
var ownedTodo = regexp.MustCompile(`\bTODO\([a-z0-9-]+\):`)

// Check returns every violation of the house rules in the tree at root.
func Check(root string) ([]string, error) {
	t := tree{root: root, packages: make(map[string]*pkg)}
	err := filepath.WalkDir(root, func(path string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if name := d.Name(); name != "." && path != root && (strings.HasPrefix(name, ".") || name == "testdata" || name == "quartet-data") {
				return filepath.SkipDir
			}
			if bannedNames.MatchString(d.Name()) {
				t.report(path, "folder name is too generic; name it after its contents")
			}
			return nil
		}
		if !strings.HasSuffix(path, ".go") {
			return nil
		}
		return t.file(path)
	})
	t.packageRules()
	return t.violations, err
}

type tree struct {
	root       string
	packages   map[string]*pkg // by folder
	violations []string
}

type pkg struct {
	commented bool
	docLines  int
	sources   int
}

func (t *tree) rel(path string) string {
	rel, err := filepath.Rel(t.root, path)
	if err != nil {
		return path
	}
	return filepath.ToSlash(rel)
}

func (t *tree) report(path, format string, args ...any) {
	t.violations = append(t.violations, t.rel(path)+": "+fmt.Sprintf(format, args...))
}

func (t *tree) file(path string) error {
	src, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	fset := token.NewFileSet()
	f, err := parser.ParseFile(fset, path, src, parser.ParseComments)
	if err != nil {
		return err
	}
	t.imports(path, f)
	dir := t.rel(filepath.Dir(path))
	p := t.packages[dir]
	if p == nil {
		p = &pkg{}
		t.packages[dir] = p
	}
	test := strings.HasSuffix(path, "_test.go")
	if !test {
		p.sources++
		if f.Doc != nil {
			p.commented = true
			p.docLines += strings.Count(f.Doc.Text(), "\n")
		}
	}
	if bytes.Contains(src, []byte(generatedMarker)) && ast.IsGenerated(f) {
		p.commented = true
		return nil
	}
	if bannedNames.MatchString(filepath.Base(path)) {
		t.report(path, "file name is too generic; name it after its contents")
	}
	if n := bytes.Count(src, []byte("\n")); n > fileLinesMax {
		t.report(path, "%d lines, more than %d: split the file", n, fileLinesMax)
	}
	t.functions(path, f)
	t.lines(path, src)
	return nil
}

// imports reports each import that breaks the order of the modules, of the layers of stored, or of services and its libraries.
func (t *tree) imports(path string, f *ast.File) {
	module, _, _ := strings.Cut(t.rel(path), "/")
	allowed, ok := edges[module]
	if !ok {
		return
	}
	for _, spec := range f.Imports {
		target, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), modulePrefix)
		if !ours {
			continue
		}
		other, _, _ := strings.Cut(target, "/")
		if module == "stored" && other == module && storedLayer(target) > storedLayer(t.rel(path)) && !strings.HasSuffix(path, "_test.go") {
			t.report(path, "%s is in a higher layer (see storedLayers in deploy/test/lint)", target)
		}
		if other == "services" && isLibrary(t.rel(path)) && !isLibrary(target) {
			t.report(path, "a library may not import %s", target)
		}
		if other != module && !slices.Contains(allowed, other) {
			t.report(path, "%s may not import %s (imports run proto ← services ← daemons ← deploy)", module, other)
		}
	}
}

// functions: init hides order and dependencies.
func (t *tree) functions(path string, f *ast.File) {
	for _, decl := range f.Decls {
		if fn, ok := decl.(*ast.FuncDecl); ok && fn.Recv == nil && fn.Name.Name == "init" {
			t.report(path, "init function; pass what it sets to a constructor")
		}
	}
}

func (t *tree) lines(path string, src []byte) {
	if t.rel(path) == "deploy/test/lint/lint.go" {
		return
	}
	scanner := bufio.NewScanner(bytes.NewReader(src))
	scanner.Buffer(nil, 1<<20)
	for n := 1; scanner.Scan(); n++ {
		line := scanner.Text()
		if todo.MatchString(line) && !ownedTodo.MatchString(line) {
			t.report(path, "line %d: a TODO needs an owner: TODO(name): …", n)
		}
	}
}

func (t *tree) packageRules() {
	for dir, p := range t.packages {
		if p.sources > 0 && !p.commented {
			t.report(filepath.Join(t.root, dir), "no package comment")
		}
	}
	for _, dir := range core {
		if p := t.packages[dir]; p != nil && p.docLines < docLinesMin {
			t.report(filepath.Join(t.root, dir), "package comment has %d lines; a core package explains guarantees, stages, invariants and ownership in at least %d", p.docLines, docLinesMin)
		} else if p == nil {
			t.report(filepath.Join(t.root, dir), "core package is missing; update the list in deploy/test/lint")
		}
	}
}
