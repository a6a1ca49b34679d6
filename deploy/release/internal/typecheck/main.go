// Command typecheck reports the compile errors that packages and their dependencies have on another platform:
//
//	go run ./deploy/release/internal/typecheck darwin/arm64 [-test] PACKAGE...
//
// It runs the compiler's type checker on the files that the go command selects for the platform, and generates no
// code. "go build" and "go vet" would first compile every dependency for the platform, which takes minutes. The
// check does not read assembly and does not link; "make release" does both.
package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: typecheck OS/ARCH [-test] PACKAGE...")
		os.Exit(2)
	}
	if err := check(os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintf(os.Stderr, "the code does not compile for %s:\n%v\n", os.Args[1], err)
		os.Exit(1)
	}
}

// check returns the errors of the first package that has any.
func check(platform string, patterns []string) error {
	goos, goarch, _ := strings.Cut(platform, "/")
	list := exec.Command("go", append([]string{"list", "-deps", "-json=ImportPath,ImportMap,Dir,GoFiles,Standard"}, patterns...)...)
	list.Env = append(os.Environ(), "GOOS="+goos, "GOARCH="+goarch, "CGO_ENABLED=0")
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return fmt.Errorf("go list: %w", err)
	}
	fset := token.NewFileSet()
	checked := map[string]*types.Package{"unsafe": types.Unsafe}
	// go list prints each package after its dependencies.
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		p := listedPackage{checked: checked}
		if err := decoder.Decode(&p); err != nil {
			return fmt.Errorf("decode the output of go list: %w", err)
		}
		if p.ImportPath == "unsafe" || strings.HasSuffix(p.ImportPath, ".test") { // built in, or generated for -test
			continue
		}
		if checked[p.ImportPath], err = p.check(fset, goarch); err != nil {
			return err
		}
	}
	return nil
}

// listedPackage is a package as go list describes it.
type listedPackage struct {
	ImportPath, Dir string
	ImportMap       map[string]string
	GoFiles         []string
	Standard        bool

	checked map[string]*types.Package // by import path; includes all dependencies
}

func (p listedPackage) check(fset *token.FileSet, goarch string) (*types.Package, error) {
	var files []*ast.File
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	var problems []error
	config := types.Config{
		Importer:         p,
		Sizes:            types.SizesFor("gc", goarch),
		IgnoreFuncBodies: p.Standard,
		Error:            func(err error) { problems = append(problems, err) },
	}
	pkg, _ := config.Check(p.ImportPath, fset, files, nil) // problems includes the returned error
	return pkg, errors.Join(problems...)
}

// Import implements types.Importer.
func (p listedPackage) Import(path string) (*types.Package, error) {
	if pkg := p.checked[cmp.Or(p.ImportMap[path], path)]; pkg != nil {
		return pkg, nil
	}
	return nil, fmt.Errorf("go list did not print %s before %s", path, p.ImportPath)
}
