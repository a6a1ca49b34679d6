package docs

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

const (
	walkWithin = 6 * time.Minute
	splitWalk  = "testdata/walks/split.sh"
)

var (
	// quotation matches {{page: words}} in a walk.
	quotation = regexp.MustCompile(`\{\{(\S+): (.+?)\}\}`)
	// notWalked matches the blocks that run tests, and those that deploy/test/compose,
	// deploy/kubernetes and deploy/release test.
	notWalked = regexp.MustCompile(`docker (compose|build|run) |kubectl |helm |quartet@latest|go test |make (compose|upgrade|drill|test)|\.ci/`)
)

// block is a code block with commands.
type block struct {
	page, text string
	walked     bool
}

// readBlocks returns the command blocks of the README, the manual and the chart's guide.
func readBlocks(t *testing.T) (all []*block) {
	t.Helper()
	pages := findFiles(t, repository+"/docs", ".md")
	for _, path := range append(pages, repository+"/README.md", repository+"/deploy/kubernetes/README.md") {
		for _, m := range fence.FindAllStringSubmatch(readText(t, path), -1) {
			indent, language, text := m[1], m[2], m[3]
			if language == "" || language == "sh" {
				text = strings.ReplaceAll("\n"+text, "\n"+indent, "\n")[1:]
				all = append(all, &block{page: strings.TrimSuffix(filepath.Base(path), ".md"), text: text})
			}
		}
	}
	return all
}

// TestEveryBlockIsWalked needs none of the programs that the walks need, so it runs in every tier.
func TestEveryBlockIsWalked(t *testing.T) {
	blocks := readBlocks(t)
	for _, path := range findFiles(t, "testdata/walks", ".sh") {
		quote(t, readText(t, path), blocks)
	}
	for _, b := range blocks {
		// deploy/kubernetes/scenarios runs the page on kubeadm, and deploy/test/compose runs the tutorial and the experiments.
		if !b.walked && b.page != "kubeadm" && b.page != "tutorial" && b.page != "experiments" && !notWalked.MatchString(b.text) {
			t.Errorf("%s: no script in testdata/walks runs\n%s", b.page, b.text)
		}
	}
}

// TestSplitWalkFollowsItsPage checks that the walk first types each block in the page's order, and unchanged.
func TestSplitWalkFollowsItsPage(t *testing.T) {
	blocks := readBlocks(t)
	script := quote(t, readText(t, splitWalk), blocks)
	previous := -1
	for _, b := range blocks {
		if b.page != "split" {
			continue
		}
		at := strings.Index(script, b.text)
		if at <= previous {
			t.Errorf("the walk omits this block, changes it or types it too early:\n%s", b.text)
		}
		previous = at
	}
}

// TestSplitOnSeveralHosts runs the walk of split.md, which takes about a minute.
func TestSplitOnSeveralHosts(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	runApart(t, build(t, harness.Compact), readWalk(t, splitWalk))
}

// TestMigrationFromEtcd37 repeats a walk that TestDocs runs with the installed etcd.
func TestMigrationFromEtcd37(t *testing.T) {
	tier.Etcd.Require(t)
	t.Parallel()
	runApart(t, build(t, harness.Compact), readWalk(t, "testdata/walks/migrating.sh"), "ETCD="+build(t, harness.Etcd37))
}

// TestDocs runs all walks except splitWalk, in parallel.
func TestDocs(t *testing.T) {
	tier.Docs.Require(t)
	const probe = "type etcd etcdctl ip curl script && unshare --map-root-user --net --pid --fork --mount-proc true"
	if out, err := exec.Command("bash", "-c", probe).CombinedOutput(); err != nil && os.Getenv("CI") != "true" {
		t.Skipf("%v: %s", err, out)
	}
	program := build(t, harness.Compact)
	for _, path := range findFiles(t, "testdata/walks", ".sh") {
		if path == splitWalk {
			continue
		}
		t.Run(filepath.Base(path), func(t *testing.T) {
			t.Parallel()
			var env []string
			if filepath.Base(path) == "bench.sh" {
				env = []string{"BENCHMARKS=" + buildBenchmarks(t)}
			}
			runApart(t, program, readWalk(t, path), env...)
		})
	}
}

// readWalk returns the complete script of a walk.
func readWalk(t *testing.T, path string) string {
	return readText(t, "testdata/prelude.sh") + quote(t, readText(t, path), readBlocks(t))
}

// build returns the program that serves a kind of cluster.
func build(t *testing.T, kind harness.Kind) string {
	binaries := harness.NewBinaries(t.TempDir())
	binaries.Fetch = true
	program, err := binaries.Of(t.Context(), kind)
	if err != nil {
		t.Fatal(err)
	}
	return program
}

// buildBenchmarks returns the program deploy/test/benchmarks. A walk has no build cache, so it cannot use "go run".
func buildBenchmarks(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "benchmarks")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", path, "../benchmarks").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return path
}

// adapt makes the only changes to what a reader types. The programs are already built, the
// machines share one disk, and "set -e" would ignore a command that starts with "!".
var adapt = strings.NewReplacer(
	"make run", "quartet up", "go run ./deploy/cmd/quartet", "quartet", "go install ./deploy/cmd/quartet", "",
	"go run ./deploy/test/benchmarks", "benchmarks", "/var/lib/quartet", "disks/$HOST", "\n! ", "\nfails ",
)

// quote replaces each quotation in a walk by its block, and marks that block as walked.
func quote(t *testing.T, walk string, blocks []*block) string {
	return quotation.ReplaceAllStringFunc(walk, func(q string) string {
		m := quotation.FindStringSubmatch(q)
		found := slices.DeleteFunc(slices.Clone(blocks), func(b *block) bool { return b.page != m[1] || !strings.Contains(b.text, m[2]) })
		if len(found) != 1 {
			t.Fatalf("%s fits %d blocks, want one", q, len(found))
		}
		found[0].walked = true
		return adapt.Replace(found[0].text)
	})
}

// runApart runs a script in new network, mount and PID namespaces. The default ports are therefore
// free, and no process outlives the script.
func runApart(t *testing.T, program, script string, env ...string) {
	ctx, cancel := context.WithTimeout(t.Context(), walkWithin)
	defer cancel()
	cmd := exec.CommandContext(ctx, "unshare", "--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc", "bash", "-c", script, "walk", program)
	cmd.Dir, cmd.Env = t.TempDir(), append(env, "PATH="+os.Getenv("PATH"))
	cmd.WaitDelay = time.Second
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
