// Package tier keeps slow tests, and tests that need other programs, out of a plain "go test".
//
// Such a test belongs to a group and runs only if the variable QUARTET_TESTS names that group:
//
//	QUARTET_TESTS=slow,docs go test ./deploy/...
//
// The file .ci/groups says which script runs which group.
package tier

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
)

// Group is a set of tests that a plain "go test" skips.
type Group string

// The groups.
const (
	// Slow tests need only Go, but take too long for every run.
	Slow Group = "slow"
	// Release tests take too long for continuous integration, and belong to the check of a release.
	Release Group = "release"
	// Large selects the sizes that the guarantees name, such as 1,000,000 keys, all cases of a table that is otherwise sampled,
	// and the tests that have no smaller size.
	Large Group = "large"
	// Compat tests compare this build with the releases, which they build from the Git history.
	Compat Group = "compat"
	// Docs tests run the commands of the manual.
	Docs Group = "docs"
	// Etcdctl tests need etcdctl.
	Etcdctl Group = "etcdctl"
	// Etcd tests need etcd or an older etcd client.
	Etcd Group = "etcd"
	// Compose tests need Docker.
	Compose Group = "compose"
	// Overload tests need the permission to create a cgroup, and overload servers that have a memory limit.
	Overload Group = "overload"
	// Soak tests need Docker, and keep a cluster under load to find resources that grow.
	Soak Group = "soak"
	// Browser tests need Chromium.
	Browser Group = "browser"
	// Prometheus tests need Prometheus.
	Prometheus Group = "prometheus"
	// Install tests need root. They build a release of the last commit, and install it.
	Install Group = "install"
	// Seeded tests build the program with a known bug and check that the other tests find it.
	Seeded Group = "seeded"
)

// variable lists the selected groups, separated by commas.
const variable = "QUARTET_TESTS"

// Selected reports whether the tests of the group run.
func (g Group) Selected() bool {
	return slices.Contains(strings.Split(os.Getenv(variable), ","), string(g))
}

// Require skips the test unless the group is selected. Most groups use other programs, so the result is not cached.
func (g Group) Require(t testing.TB) {
	t.Helper()
	if !g.Selected() {
		t.Skipf("set %s=%s to run this test", variable, g)
	}
	testcache.Disable()
}
