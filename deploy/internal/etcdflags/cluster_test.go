package etcdflags_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/consensusd"
)

func TestRestoredMemberBootstrapsFromTheFlags(t *testing.T) {
	dir := t.TempDir()
	if err := consensusd.SetEpoch(filepath.Join(dir, "consensus"), 2); err != nil {
		t.Fatal(err)
	}
	args := []string{
		"--data-dir=" + dir, "--name=a", "--initial-cluster-state=existing",
		"--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2",
	}
	if c, err := parse(t, nil, args...); err != nil || c.Existing || len(c.Members) != 2 {
		t.Errorf("joins: %v, members: %v, error: %v", c.Existing, c.Members, err)
	}
	if c, err := parse(t, nil, append(args, "--force-new-cluster")...); err != nil || len(c.Members) != 1 {
		t.Errorf("with --force-new-cluster: members: %v, error: %v", c.Members, err)
	}
}

func TestInitialClusterIsParsedAsInEtcd(t *testing.T) {
	c, err := parse(t, nil, "--name=a", "--initial-advertise-peer-urls=http://127.0.0.1:1,https://127.0.0.1:2",
		"--initial-cluster=a=https://127.0.0.1:2,,a=http://127.0.0.1:1,")
	if err != nil || len(c.Members) != 1 || !slices.Equal(c.Members[0].PeerURLs, []string{"http://127.0.0.1:1", "https://127.0.0.1:2"}) {
		t.Errorf("members: %v, error: %v", c.Members, err)
	}
	for spec, want := range map[string]string{
		"a=http://127.0.0.1:1,b=http://127.0.0.1:1": "duplicate url",
		"a=http://127.0.0.1:1,b":                    "is not name=URL",
		"a=https://127.0.0.1:1":                     "resolve to the same addresses",
	} {
		_, err := parse(t, nil, "--name=a", "--initial-advertise-peer-urls=http://127.0.0.1:1", "--initial-cluster="+spec)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", spec, err, want)
		}
	}
}

func TestAnotherMemberMayLackAHost(t *testing.T) {
	c, err := parse(t, nil, "--name=a", "--initial-cluster=a=http://localhost:2380,b=http://:1")
	if err != nil || len(c.Members) != 2 {
		t.Errorf("members: %v, error: %v", c.Members, err)
	}
}

func TestEmptyNameMatchesAnEmptyNameInTheList(t *testing.T) {
	c, err := parse(t, nil, "--data-dir="+t.TempDir(), "--name=", "--initial-cluster==http://localhost:2380")
	if err != nil || len(c.Members) != 1 || c.Members[0].Name != c.Name {
		t.Errorf("name: %q, members: %v, error: %v", c.Name, c.Members, err)
	}
}
