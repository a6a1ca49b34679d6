package docs

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// link matches a link without a scheme. Its groups are the path and the anchor.
	link    = regexp.MustCompile(`\]\(([^):#]*)(?:#([^)]+))?\)`)
	heading = regexp.MustCompile(`(?m)^#+ (.+)$`)
	// punctuation matches what GitHub drops from a heading to make its anchor.
	punctuation = regexp.MustCompile(`[^\pL\pN _-]`)
	// sourcePath matches a code span with a path that starts at a module or at a directory "internal".
	sourcePath = regexp.MustCompile("`((?:consensusd|stored|leased|gatewayd|services|deploy|proto|internal|\\.ci)/" +
		"[\\w/-]+(?:\\.(?:go|md|sh|proto|ya?ml|json|txt))?)`")
	// testName matches the name of a test, and the flag before it that makes the name a pattern.
	testName = regexp.MustCompile(`(-run[ =]'?\^?)?\b((?:Test|Benchmark|Fuzz)[A-Z]\w*)`)
	testFunc = regexp.MustCompile(`(?m)^func ((?:Test|Benchmark|Fuzz)\w+)\(`)
	alert    = regexp.MustCompile(`(?m)^ *- alert: (\w+)$`)
)

// prose returns a page without its code blocks.
func prose(t *testing.T, page string) string {
	t.Helper()
	return fence.ReplaceAllString(readText(t, page), "")
}

// anchors returns the anchors that GitHub gives to the headings of a page.
func anchors(t *testing.T, page string) (all []string) {
	t.Helper()
	seen := make(map[string]int)
	for _, m := range heading.FindAllStringSubmatch(prose(t, page), -1) {
		anchor := strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
		if n := seen[anchor]; n > 0 {
			all = append(all, fmt.Sprintf("%s-%d", anchor, n))
		} else {
			all = append(all, anchor)
		}
		seen[anchor]++
	}
	return all
}

func TestLinksLeadSomewhere(t *testing.T) {
	for _, page := range findFiles(t, repository, ".md") {
		for _, m := range link.FindAllStringSubmatch(prose(t, page), -1) {
			path, anchor, target := m[1], m[2], page
			if path != "" {
				target = filepath.Join(filepath.Dir(page), path)
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: the link to %s has no target", page, path)
			} else if anchor != "" && !slices.Contains(anchors(t, target), anchor) {
				t.Errorf("%s: the link to %s#%s has no heading", page, path, anchor)
			}
		}
	}
}

func TestNamedSourcesExist(t *testing.T) {
	for _, page := range findFiles(t, repository, ".md") {
		for _, m := range sourcePath.FindAllStringSubmatch(readText(t, page), -1) {
			root := repository
			if strings.HasPrefix(m[1], "internal/") {
				// A module's README means that module. Other pages may mean any module.
				root = filepath.Dir(page)
				if _, err := os.Stat(filepath.Join(root, "go.mod")); err != nil {
					root = filepath.Join(repository, "*")
				}
			}
			if found, err := filepath.Glob(filepath.Join(root, m[1])); err != nil || len(found) == 0 {
				t.Errorf("%s: %s does not exist", page, m[1])
			}
		}
	}
}

func TestNamedTestsExist(t *testing.T) {
	var defined []string
	for _, path := range findFiles(t, repository, "_test.go") {
		for _, m := range testFunc.FindAllStringSubmatch(readText(t, path), -1) {
			defined = append(defined, m[1])
		}
	}
	for _, page := range findFiles(t, repository, ".md") {
		for _, m := range testName.FindAllStringSubmatch(readText(t, page), -1) {
			isPattern, name := m[1] != "", m[2]
			matches := func(d string) bool { return d == name || isPattern && strings.HasPrefix(d, name) }
			if !slices.ContainsFunc(defined, matches) {
				t.Errorf("%s: %s does not exist", page, name)
			}
		}
	}
}

func TestNamedScenariosExist(t *testing.T) {
	pages := readText(t, "../../../docs/internals/testing.md") + readText(t, "../../../docs/reference/etcd-bugs.md")
	for _, m := range regexp.MustCompile("`([a-z_]+\\.txt)`").FindAllStringSubmatch(pages, -1) {
		found, err := filepath.Glob(repository + "/*/internal/*/testdata/scenarios/" + m[1])
		if err != nil || len(found) == 0 {
			t.Errorf("the scenario %s does not exist: %v", m[1], err)
		}
	}
}

func TestEveryAlertIsDocumented(t *testing.T) {
	page := readText(t, repository+"/docs/reference/alerts.md")
	alerts := alert.FindAllStringSubmatch(readText(t, repository+"/deploy/monitoring/prometheus/alerts.yml"), -1)
	if rows := strings.Count(page, "\n| `Quartet"); rows != len(alerts) {
		t.Errorf("alerts.md describes %d alerts, and alerts.yml defines %d", rows, len(alerts))
	}
	for _, m := range alerts {
		if !strings.Contains(page, "\n| `"+m[1]+"` |") {
			t.Errorf("alerts.md does not describe %s", m[1])
		}
	}
}

func TestIndexListsEveryPage(t *testing.T) {
	const manual = repository + "/docs/"
	index := readText(t, manual+"README.md")
	for _, page := range findFiles(t, manual, ".md") {
		if name := strings.TrimPrefix(page, manual); name != "README.md" && !strings.Contains(index, "]("+name+")") {
			t.Errorf("docs/README.md does not list %s", name)
		}
	}
}
