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

	"github.com/quartet-kv/quartet/deploy/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

const (
	repository = "../../.."
	walkWithin = 3 * time.Minute
)

var (
	fence = regexp.MustCompile("(?ms)^```[a-z]*\n(.*?)\n```$")
	// quotation is {{page: words}} in a walk: the one block of that page with these words.
	quotation = regexp.MustCompile(`\{\{(\S+): (.+?)\}\}`)
	// notWalked are blocks that tests of their own stand for (deploy/test/compose, kubernetes
	// and simulate), and those that run tests.
	notWalked  = regexp.MustCompile(`docker compose |kubectl |deploy/cmd/simulate|go test `)
	link       = regexp.MustCompile(`\]\(([^):#]*)(?:#([^)]+))?\)`)
	sourcePath = regexp.MustCompile("`((?:consensusd|stored|leased|gatewayd|services|deploy)/[a-z0-9_/]+(?:\\.go)?)`")
)

// pages are the paths of the docs.
func pages() []string {
	guides, _ := filepath.Glob(repository + "/deploy/docs/*.md") // the pattern is well formed
	return append(guides, repository+"/README.md", repository+"/deploy/kubernetes/README.md")
}

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// block is what stands between two fences of a page.
type block struct {
	page, text string
	walked     bool
}

func readBlocks(t *testing.T) (all []*block) {
	for _, path := range pages() {
		for _, m := range fence.FindAllStringSubmatch(readText(t, path), -1) {
			all = append(all, &block{page: strings.TrimSuffix(filepath.Base(path), ".md"), text: m[1]})
		}
	}
	return all
}

// TestDocs runs the commands of the docs. Each script in testdata/walks quotes blocks, and
// does between them what the prose tells a reader to do.
func TestDocs(t *testing.T) {
	tier.Docs.Require(t)
	const probe = "type etcd etcdctl ip curl script && unshare --map-root-user --net --pid --fork --mount-proc true"
	if out, err := exec.Command("bash", "-c", probe).CombinedOutput(); err != nil && os.Getenv("CI") != "true" {
		t.Skipf("%v: %s", err, out)
	}
	program, err := harness.NewBinaries(t.TempDir()).Of(t.Context(), harness.Compact)
	if err != nil {
		t.Fatal(err)
	}
	blocks := readBlocks(t)
	walks, _ := filepath.Glob("testdata/walks/*.sh") // the pattern is well formed
	for _, path := range walks {
		script := readText(t, "testdata/prelude.sh") + quote(t, readText(t, path), blocks)
		t.Run(filepath.Base(path), func(t *testing.T) {
			t.Parallel()
			runApart(t, program, script)
		})
		if filepath.Base(path) == "migrating.sh" && tier.Etcd.Selected() {
			t.Run("migrating.sh from etcd 3.7", func(t *testing.T) {
				t.Parallel()
				etcd, err := harness.NewBinaries(t.TempDir()).Of(t.Context(), harness.Etcd37)
				if err != nil {
					t.Fatal(err)
				}
				runApart(t, program, script, "ETCD="+etcd)
			})
		}
	}
	for _, b := range blocks {
		if !b.walked && !notWalked.MatchString(b.text) {
			t.Errorf("%s: no script in testdata/walks runs\n%s", b.page, b.text)
		}
	}
}

// adapt is all that differs from what a reader types: the program is built already, machines
// share a disk, and a script must be told to wait for a server and to mind a "!".
var adapt = strings.NewReplacer(
	"go run ./deploy/cmd/quartet", "quartet", "go build -o bin/quartet ./deploy/cmd/quartet", "",
	"/var/lib/quartet", "disks/$HOST", " &\ncat ", " & ready\ncat ", " &\netcdctl ", " & ready\netcdctl ", "\n! ", "\nfails ",
)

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

// runApart runs a script with a network, mounts and processes of its own: the usual ports are
// free, and nothing outlives it.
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

// TestLinksLeadSomewhere finds the files, headings and sources that the docs name.
func TestLinksLeadSomewhere(t *testing.T) {
	for _, page := range pages() {
		text := readText(t, page)
		for _, m := range sourcePath.FindAllStringSubmatch(text, -1) {
			if _, err := os.Stat(filepath.Join(repository, m[1])); err != nil {
				t.Errorf("%s: %v", page, err)
			}
		}
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			target := page
			if m[1] != "" {
				target = filepath.Join(filepath.Dir(page), m[1])
			}
			heading := regexp.MustCompile(`(?mi)^#+ ` + strings.ReplaceAll(m[2], "-", `\W+`) + `$`)
			if _, err := os.Stat(target); err != nil || m[2] != "" && !heading.MatchString(readText(t, target)) {
				t.Errorf("%s: nothing at %s#%s", page, m[1], m[2])
			}
		}
	}
}
