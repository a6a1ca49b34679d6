// Command packed reports statements that do several things at once, in the lines that have changed since a commit.
// It reads the working tree below the current directory, including tests and untracked files. Generated files and
// testdata are exempt. CONTRIBUTING.md explains the rules.
//
// Usage:
//
//	go run ./services/lint/internal/packed COMMIT
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: packed COMMIT")
		os.Exit(2)
	}
	reports, err := check(".", os.Args[1])
	if err != nil {
		fmt.Fprintln(os.Stderr, "packed:", err)
		os.Exit(2)
	}
	if len(reports) > 0 {
		fmt.Println(strings.Join(reports, "\n"))
		os.Exit(1)
	}
}

// check returns one report for each violation in the lines below dir that differ from the commit base.
func check(dir, base string) (reports []string, err error) {
	changed, err := changedLines(dir, base)
	if err != nil {
		return nil, err
	}
	for _, path := range slices.Sorted(maps.Keys(changed)) {
		if slices.Contains(strings.Split(path, "/"), "testdata") {
			continue
		}
		fset := token.NewFileSet()
		file, err := parser.ParseFile(fset, filepath.Join(dir, path), nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		if ast.IsGenerated(file) {
			continue
		}
		for _, v := range violations(file) {
			at := fset.Position(v.pos)
			if changed[path].contains(at.Line) {
				reports = append(reports, fmt.Sprintf("%s:%d:%d: %s", path, at.Line, at.Column, v.message))
			}
		}
	}
	return reports, nil
}
