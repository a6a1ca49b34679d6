package etcdflags

import (
	"errors"
	"fmt"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/srv"
	"go.etcd.io/etcd/client/pkg/v3/types"
)

// Rediscover returns the members that --discovery-srv finds, or Members without that flag. Flags.Config
// does not query DNS for a member with data, but a log without entries still needs the result.
func (c *Config) Rediscover() ([]Member, error) {
	domain := c.values["discovery-srv"]
	if domain == "" {
		return c.Members, nil
	}
	spec, err := c.discover(domain)
	if err != nil {
		return nil, fmt.Errorf("--discovery-srv=%s: %w", domain, err)
	}
	return c.parseCluster(spec)
}

// discover looks up the members in DNS and returns them in the format of --initial-cluster. As in etcd,
// it combines the records of _etcd-server-ssl._tcp and _etcd-server._tcp. The other members have
// placeholder names until they announce their own.
func (c *Config) discover(domain string) (string, error) {
	own, err := types.NewURLs(c.AdvertisePeer)
	if err != nil {
		return "", err
	}
	var members []string
	var failed []error
	for _, scheme := range []string{"https", "http"} {
		rows, err := srv.GetCluster(scheme, srv.GetSRVService("etcd-server", c.values["discovery-srv-name"], scheme), c.Name, domain, own)
		members, failed = append(members, rows...), append(failed, err)
	}
	if len(members) == 0 {
		return "", errors.Join(append(failed, errors.New("the SRV records list no member"))...)
	}
	return strings.Join(members, ","), nil
}

// MustJoin reports whether --initial-cluster-state is existing. Unlike Existing, it does not depend on the data directory.
func (c *Config) MustJoin() bool { return c.values["initial-cluster-state"] == "existing" }

// DiscoverySkipped reports whether Members lacks the result of --discovery-srv, because the member has a log.
func (c *Config) DiscoverySkipped() bool { return c.values["discovery-srv"] != "" && c.HasData() }
