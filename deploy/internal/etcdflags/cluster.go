package etcdflags

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/pkg/v3/netutil"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/install"
)

// resolveTimeout bounds the wait for the host names in the local member's peer URLs, as in etcd.
const resolveTimeout = 30 * time.Second

// cluster reads the flags of the first start. It reads the data directory and may query DNS, but
// changes nothing.
func (c *Config) cluster() (problems []error) {
	c.ForceNew = c.values["force-new-cluster"] == "true"
	c.Consensus.StrictReconfig = c.values["strict-reconfig-check"] == "true"
	state := c.values["initial-cluster-state"]
	if state != "new" && state != "existing" {
		problems = append(problems, fmt.Errorf("--initial-cluster-state=%s: use new or existing", state))
	}
	spec := c.values["initial-cluster"]
	restored := consensusd.Restored(c.ConsensusDir())
	c.Members = []Member{{c.Name, slices.Sorted(slices.Values(c.AdvertisePeer))}}
	switch {
	case c.HasData():
		// The log has the membership. A valid list is kept for a first start that crashed before
		// it wrote the first entries.
		if members, err := c.parseCluster(spec); err == nil {
			c.Members = members
		}
		return problems
	case restored && c.ForceNew:
		return problems
	}
	c.Existing = state == "existing" && !restored
	if domain := c.values["discovery-srv"]; domain != "" {
		if spec != "" {
			return append(problems, errors.New("--discovery-srv and --initial-cluster both list the members; set only one of them"))
		}
		var err error
		if spec, err = c.discover(domain); err != nil {
			return append(problems, fmt.Errorf("--discovery-srv=%s: %w", domain, err))
		}
		if strings.Contains(spec, "=https://") && c.values["peer-trusted-ca-file"] == "" {
			c.Peers.serverName = domain
		}
	}
	if spec == "" { // as in etcd: a cluster of this member alone
		return problems
	}
	members, err := c.parseCluster(spec)
	if err != nil {
		return append(problems, err)
	}
	c.Members = members
	if state != "existing" { // as in etcd, only the list identifies a member that joins
		if err := c.checkAdvertisedURLs(); err != nil {
			problems = append(problems, err)
		}
	}
	return problems
}

// parseCluster parses a list in the format of --initial-cluster, which must include the local member.
func (c *Config) parseCluster(spec string) (members []Member, err error) {
	var problems []error
	seen := make(map[string]bool)
	for row := range strings.SplitSeq(spec, ",") {
		if row = strings.TrimSpace(row); row == "" {
			continue
		}
		name, u, _ := strings.Cut(row, "=")
		if name == c.values["name"] {
			name = c.Name // differs if --name is empty
		}
		urls, _, err := parseURLs("initial-cluster", u, false)
		switch {
		case err != nil:
			problems = append(problems, err)
			continue
		case len(urls) == 0:
			problems = append(problems, fmt.Errorf("--initial-cluster=%s: %q is not name=URL", spec, row))
			continue
		case seen[urls[0]]:
			problems = append(problems, fmt.Errorf("--initial-cluster=%s: has duplicate url %s", spec, urls[0]))
		}
		seen[urls[0]] = true
		if i := slices.IndexFunc(members, func(m Member) bool { return m.Name == name }); i >= 0 {
			members[i].PeerURLs = append(members[i].PeerURLs, urls...)
			slices.Sort(members[i].PeerURLs)
		} else {
			members = append(members, Member{name, urls})
		}
	}
	if !slices.ContainsFunc(members, c.isLocal) {
		problems = append(problems, fmt.Errorf("--initial-cluster=%s: couldn't find local name %q in the initial cluster configuration; set --name to one of the listed names", spec, c.Name))
	}
	return members, errors.Join(problems...)
}

func (c *Config) isLocal(m Member) bool { return m.Name == c.Name }

// checkAdvertisedURLs checks that Members lists the local member with the URLs that it advertises.
// Host names are resolved if the URLs differ as text.
func (c *Config) checkAdvertisedURLs() error {
	listed := c.Members[slices.IndexFunc(c.Members, c.isLocal)].PeerURLs
	ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
	defer cancel()
	if equal, err := netutil.URLStringsEqual(ctx, zap.NewNop(), listed, c.AdvertisePeer); !equal {
		return fmt.Errorf("--initial-cluster has %s for %s but --initial-advertise-peer-urls is %s; they must be equal or resolve to the same addresses (%w)",
			strings.Join(listed, ","), c.Name, strings.Join(c.AdvertisePeer, ","), err)
	}
	return nil
}

// ConsensusDir is where the member keeps its log, and who the others are.
func (c *Config) ConsensusDir() string { return filepath.Join(c.DataDir, "consensus") }

// HasData reports whether the member has a log of Quartet or of etcd, or a link to a log on a missing disk. The flags of
// the first start do not count then.
func (c *Config) HasData() bool {
	entries, _ := os.ReadDir(c.EtcdWALDir()) // a directory that cannot be read fails the start later
	return consensusd.Begun(c.ConsensusDir()) || install.CheckLogDisk(c.DataDir) != nil ||
		(c.WALDir != "" && consensusd.Begun(filepath.Join(c.WALDir, install.LogDir))) ||
		slices.ContainsFunc(entries, func(e os.DirEntry) bool { return strings.HasSuffix(e.Name(), ".wal") })
}

// EtcdWALDir is where etcd keeps its write-ahead log with these flags.
func (c *Config) EtcdWALDir() string {
	return cmp.Or(c.WALDir, filepath.Join(c.DataDir, "member", "wal"))
}
