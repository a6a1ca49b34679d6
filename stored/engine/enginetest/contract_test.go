package enginetest_test

import (
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/stored/engine/enginetest"
	"github.com/quartet-kv/quartet/stored/internal/engine/filetest"
)

// bugVariable names the bug that a child process of TestSuiteFailsPlantedBugs plants.
const bugVariable = "QUARTET_TEST_PLANTED_BUG"

// detection is a subtest of the suite, and a planted bug that it must fail.
type detection struct{ subtest, bug string }

// readContract returns the words of the passages in testdata/contract.txt, and the file's detections.
func readContract(t *testing.T) (words []string, detections map[detection]bool) {
	t.Helper()
	text, err := os.ReadFile("testdata/contract.txt")
	if err != nil {
		t.Fatal(err)
	}
	detections = map[detection]bool{}
	for line := range strings.Lines(string(text)) {
		switch {
		case strings.HasPrefix(line, "#"), strings.HasPrefix(line, "\t("):
		case strings.HasPrefix(line, "\t"):
			subtest, bug, _ := strings.Cut(strings.TrimSpace(line), ": ")
			detections[detection{subtest, bug}] = true
		default:
			words = append(words, strings.Fields(line)...)
		}
	}
	return words, detections
}

// notContract matches the parts of the package's comments that are no contract: the summary, the tutorial and the headings.
var notContract = regexp.MustCompile(`(?m)^Package engine .*|^# Writing an engine(?s:.*?)^# .*|^# .*`)

// TestContractIsComplete fails if a sentence of package engine changes, until testdata/contract.txt says what tests it.
func TestContractIsComplete(t *testing.T) {
	var want []string
	for _, name := range []string{"../doc.go", "../engine.go"} {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		for _, comment := range file.Comments {
			want = append(want, strings.Fields(notContract.ReplaceAllString(comment.Text(), ""))...)
		}
	}
	got, detections := readContract(t)
	for i := range max(len(got), len(want)) {
		if i >= min(len(got), len(want)) || got[i] != want[i] {
			t.Fatalf("testdata/contract.txt continues with\n%.100s\nand the package with\n%.100s", strings.Join(got[i:], " "), strings.Join(want[i:], " "))
		}
	}
	used := map[string]bool{}
	for d := range detections {
		used[d.bug] = true
	}
	for bug := range bugs {
		if !used[bug] {
			t.Errorf("testdata/contract.txt does not name the bug %q", bug)
		}
	}
}

// TestSuiteFailsPlantedBugs runs each detection in a child process, in which the subtest must fail.
func TestSuiteFailsPlantedBugs(t *testing.T) {
	if testing.Short() {
		t.Skip("runs the suite for each bug")
	}
	bug, isChild := os.LookupEnv(bugVariable)
	if isChild {
		*enginetest.ReleaseWaitMax = 0
		if bug == "blocks on corrupt files" {
			filetest.DamagedUseMax = 300 * time.Millisecond
		}
		needsFiles := strings.HasSuffix(os.Args[1], "/^Kill$") || strings.HasSuffix(os.Args[1], "/^CorruptFiles$")
		enginetest.Run(t, plantedDriver(bug, needsFiles))
		return
	}
	_, detections := readContract(t)
	for d := range detections {
		t.Run(d.subtest+"/"+d.bug, func(t *testing.T) {
			t.Parallel()
			if bugs[d.bug] == nil {
				t.Fatal("no such bug is planted")
			}
			const parent = "TestSuiteFailsPlantedBugs"
			child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+parent+"$/^"+d.subtest+"$")
			child.Env = append(os.Environ(), bugVariable+"="+d.bug, "TMPDIR="+t.TempDir())
			raw, _ := child.CombinedOutput() // the output shows how the child ended
			out := string(raw)
			t.Logf("%.2000s", out)
			failed := strings.Contains(out, "--- FAIL: "+parent+"/"+d.subtest) && !strings.Contains(out, "panic: ")
			if !failed && !strings.Contains(out, "panic: "+plantedPanic) {
				t.Error("the subtest does not fail")
			}
		})
	}
}
