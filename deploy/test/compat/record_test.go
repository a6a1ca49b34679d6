package compat

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

var (
	recordName   = flag.String("record", "", "name of the directory in testdata that TestRecord writes")
	recordCommit = flag.String("commit", "HEAD", "commit whose program TestRecord runs")
)

// TestRecord writes a directory in testdata. The package comment shows the command.
// Without -record, it discards the files, and only checks that the commit can be recorded.
func TestRecord(t *testing.T) {
	dir, err := filepath.Abs(filepath.Join("testdata", *recordName))
	must(t, err)
	if *recordName == "" {
		tier.Release.Require(t)
		dir = t.TempDir()
	}
	program, source := buildCommit(t, *recordCommit)
	must(t, os.MkdirAll(filepath.Join(dir, "data"), 0o755))
	t.Run("data", func(t *testing.T) { recordData(t, program, source, filepath.Join(dir, "data")) })
	t.Run("commands", func(t *testing.T) {
		writeLines(t, filepath.Join(dir, commandsFile), recordCommands(t, program, source))
	})
	t.Run("http", func(t *testing.T) { writeLines(t, filepath.Join(dir, httpFile), recordHTTP(t, program, source)) })
}

// writeLines writes a recorded file, with the command that recorded it as a comment.
func writeLines(t *testing.T, path string, lines []string) {
	t.Helper()
	header := fmt.Sprintf("# Recorded by: go test ./deploy/test/compat -run TestRecord -record=%s -commit=%s\n", *recordName, *recordCommit)
	must(t, os.WriteFile(path, []byte(header+strings.Join(lines, "\n")+"\n"), 0o644))
}

// readLines returns the lines of a recorded file without its comments.
func readLines(t *testing.T, path string) (lines []string) {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	for line := range strings.Lines(string(text)) {
		if !strings.HasPrefix(line, "#") {
			lines = append(lines, strings.TrimSuffix(line, "\n"))
		}
	}
	if len(lines) == 0 {
		t.Fatalf("%s is empty", path)
	}
	return lines
}

// recorded returns the files that match a pattern in any directory of testdata.
func recorded(t *testing.T, pattern string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join("testdata", "*", pattern))
	must(t, err)
	if len(paths) == 0 {
		t.Fatalf("no recorded file matches %s", pattern)
	}
	return paths
}
