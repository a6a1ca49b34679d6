package etcdflags

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quartet-kv/quartet/consensusd"
)

func (c *Config) cluster() (problems []error) {
	c.ForceNew = c.values["force-new-cluster"] == "true"
	c.Strict = c.values["strict-reconfig-check"] == "true"
	switch state := c.values["initial-cluster-state"]; state {
	case "new":
	case "existing":
		c.Existing = true
	default:
		problems = append(problems, fmt.Errorf("--initial-cluster-state=%s: use new or existing", state))
	}
	spec := c.values["initial-cluster"]
	if domain := c.values["discovery-srv"]; domain != "" {
		if spec != "" {
			return append(problems, errors.New("--discovery-srv and --initial-cluster both name the members; give one of them"))
		}
		if !c.HasData() { // else its log names the others, and DNS need not
			var err error
			if spec, err = c.discover(domain); err != nil {
				return append(problems, fmt.Errorf("--discovery-srv=%s: %w", domain, err))
			}
		}
	}
	if spec == "" { // as in etcd: a cluster of this member alone
		c.Members = []Member{{c.Name, c.AdvertisePeer}}
		return problems
	}
	for row := range strings.SplitSeq(spec, ",") {
		name, u, ok := strings.Cut(strings.TrimSpace(row), "=")
		if !ok || name == "" {
			problems = append(problems, fmt.Errorf("--initial-cluster=%s: %q is not name=URL", spec, row))
			continue
		}
		urls, _, err := parseURLs("initial-cluster", u, false)
		if err != nil {
			problems = append(problems, err)
			continue
		}
		if i := slices.IndexFunc(c.Members, func(m Member) bool { return m.Name == name }); i >= 0 {
			c.Members[i].PeerURLs = append(c.Members[i].PeerURLs, urls...)
		} else {
			c.Members = append(c.Members, Member{name, urls})
		}
	}
	return append(problems, c.selfInCluster(spec)...)
}

// ConsensusDir is where the member keeps its log, and who the others are.
func (c *Config) ConsensusDir() string { return filepath.Join(c.DataDir, "consensus") }

// selfInCluster holds what etcd holds: this member is in the list, with the
// URLs that it advertises.
func (c *Config) selfInCluster(spec string) []error {
	i := slices.IndexFunc(c.Members, func(m Member) bool { return m.Name == c.Name })
	if i < 0 {
		return []error{fmt.Errorf("--initial-cluster=%s: couldn't find local name %q in the initial cluster configuration; set --name to one of it", spec, c.Name)}
	}
	listed, advertised := slices.Clone(c.Members[i].PeerURLs), slices.Clone(c.AdvertisePeer)
	slices.Sort(listed)
	slices.Sort(advertised)
	if !slices.Equal(listed, advertised) {
		return []error{fmt.Errorf("--initial-cluster has %s for %s but --initial-advertise-peer-urls is %s; they must be equal",
			strings.Join(listed, ","), c.Name, strings.Join(advertised, ","))}
	}
	return nil
}

// HasData reports whether the member has a log, of Quartet or of etcd. The flags of the first start
// do not count then.
func (c *Config) HasData() bool {
	entries, _ := os.ReadDir(c.EtcdWALDir()) // a directory that cannot be read fails the start later
	return consensusd.Begun(c.ConsensusDir()) ||
		slices.ContainsFunc(entries, func(e os.DirEntry) bool { return strings.HasSuffix(e.Name(), ".wal") })
}

// EtcdWALDir is where etcd keeps its write-ahead log with these flags.
func (c *Config) EtcdWALDir() string {
	return cmp.Or(c.WALDir, filepath.Join(c.DataDir, "member", "wal"))
}
