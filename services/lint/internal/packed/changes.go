package main

import (
	"cmp"
	"fmt"
	"math"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// span is a run of count lines that starts at line first.
type span struct{ first, count int }

// lines is a set of line numbers.
type lines []span

func (l lines) contains(line int) bool {
	return slices.ContainsFunc(l, func(s span) bool { return line >= s.first && line-s.first < s.count })
}

// hunkHeader captures the first line and the optional length of a hunk in the new file.
var hunkHeader = regexp.MustCompile(`^@@ \S+ \+(\d+)(?:,(\d+))? @@`)

// changedLines returns the new and changed lines of the Go files, by their paths relative to dir. Renaming a file or
// changing white space changes no line.
func changedLines(dir, base string) (map[string]lines, error) {
	// The options override the user's Git configuration. With another indicator, no added line looks like a file header.
	diff, err := git(dir, "diff", "--unified=0", "--inter-hunk-context=0", "--ignore-all-space", "--find-renames", "--relative",
		"--no-color", "--no-ext-diff", "--dst-prefix=b/", "--output-indicator-new=>", base, "--", "*.go")
	if err != nil {
		return nil, err
	}
	changed := make(map[string]lines)
	var path string
	for line := range strings.Lines(diff) {
		if name, ok := strings.CutPrefix(line, "+++ b/"); ok {
			path = strings.TrimSpace(name)
		}
		hunk := hunkHeader.FindStringSubmatch(line)
		if hunk == nil || hunk[2] == "0" {
			continue
		}
		first, _ := strconv.Atoi(hunk[1]) // the pattern matches only digits
		count, _ := strconv.Atoi(cmp.Or(hunk[2], "1"))
		changed[path] = append(changed[path], span{first, count})
	}
	untracked, err := git(dir, "ls-files", "--others", "--exclude-standard", "--", "*.go")
	if err != nil {
		return nil, err
	}
	for name := range strings.Lines(untracked) {
		changed[strings.TrimSpace(name)] = lines{{1, math.MaxInt}}
	}
	return changed, nil
}

// git runs a Git command in dir and returns its standard output.
func git(dir string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command("git", append([]string{"-C", dir, "-c", "core.quotePath=false"}, args...)...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", args[0], err, strings.TrimSpace(stderr.String()))
	}
	return string(out), nil
}
