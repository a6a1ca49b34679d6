package gatewayd

import (
	"log/slog"
	"maps"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/cluster"
)

func inherited(own Config, published map[string]string) Config {
	g := &Gatewayd{config: own, log: slog.New(slog.DiscardHandler)}
	member := cluster.Member{Member: &consensuspb.Member{}, Status: &consensuspb.Status{ClientSettings: published}}
	return g.inheritFrom(cluster.View{Members: []cluster.Member{member}})
}

func TestEverySettingIsInherited(t *testing.T) {
	m := DefaultConfig()
	m.RequestBytesMax, m.TxnOpsMax, m.ConcurrentStreamsMax, m.AuthTokenTTL, m.BcryptCost = 8<<20, 0, 7, time.Hour, 4
	m.PingIntervalMin, m.KeepaliveInterval, m.KeepaliveTimeout, m.ElectionTimeout = 0, time.Minute, time.Second, 5*time.Second
	m.WatchProgressInterval, m.WatchProgressOnHandover, m.LearnerWatches = time.Second, true, true
	m.WithoutJSON, m.CORS = true, []string{"https://b", "https://a"}
	want := m.settings()
	for _, name := range publishedFlags.Inherited {
		if name != "auth-token" && want[name] == DefaultConfig().settings()[name] {
			t.Errorf("the test does not change --%s", name)
		}
	}
	if got := inherited(DefaultConfig(), want); !maps.Equal(got.settings(), want) || len(got.CORS) != 2 {
		t.Errorf("got %v, want %v", got.settings(), want)
	}
}

func TestOwnValuesStay(t *testing.T) {
	own := DefaultConfig()
	own.TxnOpsMax, own.specified = 5, parsed(t, "--bcrypt-cost=10").specified
	got := inherited(own, map[string]string{
		"max-txn-ops": "500", "bcrypt-cost": "4", "client-cert-auth": "true", "a-later-flag": "1",
		"max-request-bytes": "999999999", "election-timeout": "1ms", "max-concurrent-streams": "many", "auth-token": "jwt,sign-method=HS256",
	})
	if !maps.Equal(got.settings(), own.settings()) {
		t.Errorf("got %v, want %v", got.settings(), own.settings())
	}
}

func TestOnlyThePresenceOfAHostWhitelistIsCompared(t *testing.T) {
	value := func(hosts ...string) string {
		c := DefaultConfig()
		c.HostWhitelist = hosts
		return c.settings()["host-whitelist"]
	}
	if value("a") != value("b") || value() != value("*") || value() == value("a") {
		t.Errorf("the values are %q, %q and %q", value(), value("a"), value("b"))
	}
}

func TestWarningsNameTheVariableOfThePassword(t *testing.T) {
	for member, want := range map[string]string{LocalMember: "QUARTET_MEMBER_ROOT_PASSWORD", "m1": "QUARTET_GATEWAYD_ROOT_PASSWORD"} {
		got := Config{Member: member, RootPassword: "a"}.initialPassword().Source
		if got != want {
			t.Errorf("the source is %q, want %s", got, want)
		}
	}
}
