package migrate

import (
	"testing"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestOutdatedMemberships(t *testing.T) {
	members := func(hosts string) (list []consensusd.SeedMember) {
		for _, host := range hosts {
			list = append(list, consensusd.SeedMember{PeerURLs: []string{"http://" + string(host)}})
		}
		return list
	}
	for next, want := range map[string]bool{"cba": false, "xyz": false, "vwxyz": false, "a": true, "ab": true, "x": true, "abx": true, "abcx": true} {
		if got := looksOutdated(members("abc"), members(next)); got != want {
			t.Errorf("from abc to %s: got %t", next, got)
		}
	}
}

func TestFewerMembersNeedConsent(t *testing.T) {
	tier.Release.Require(t)
	forEachSource(t, tier.Etcd, 2, func(f *fixture) {
		alone := func(c *Config) { c.Seed.Members = c.Seed.Members[:1] }
		f.start(0, nil, alone).waitFailure(errMembership)
		warning := map[string]func(){"the new cluster has other members": func() {}}
		f.start(0, warning, alone, func(c *Config) { c.ChangeMembership = true }).waitReady()
	})
}
