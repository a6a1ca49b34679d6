package daemons

import (
	"crypto/tls"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/gatewayd"
)

// guard is one way to protect a client port.
type guard struct {
	flag string
	// strict and lax are the flags of an endpoint with and without the guard.
	strict, lax string
	// passes tries what the guard prevents on the given routes. The other routes must be unaffected.
	passes func(e *endpoint, route string) bool
	routes string
	// uncompared marks a guard whose absence is not reported.
	uncompared bool
}

// added returns the guard that one more flag adds to base.
func added(base, flag string, passes func(*endpoint, string) bool, routes string) guard {
	return guard{flag: strings.Split(flag[2:], "=")[0], strict: base + flag, lax: base, passes: passes, routes: routes}
}

// narrowed returns the guard that a stricter value of a flag adds.
func narrowed(base, flag, strict, lax string, passes func(*endpoint, string) bool, routes string) guard {
	base += "--" + flag + "="
	return guard{flag: flag, strict: base + strict, lax: base + lax, passes: passes, routes: routes}
}

func unaudited(e *endpoint, route string) bool {
	wrote := alice.put(e, route, route+e.name)
	_, err := os.Stat(e.dir + "/audit")
	return wrote && (err != nil || route == "websocket" || e.auditLine(route) == "")
}

func crossOrigin(e *endpoint, route string) bool {
	foreign := visitor{host: "localhost"}
	header, _ := foreign.request(e, http.MethodPost, e.http+"/v3/kv/range", `{"key":"aw=="}`)
	return foreign.writes(e, route) && (route != "JSON" || header.Get("Access-Control-Allow-Origin") != "")
}

func profiles(e *endpoint, route string) bool {
	header, _ := plaintext.request(e, http.MethodGet, e.http+"/debug/pprof/", "")
	return plaintext.writes(e, route) && (route != "JSON" || header != nil)
}

const (
	bothSchemes = serverTLS + "--listen-client-urls=https://$client,http://$client --console-listen=https://$console,http://$console "
	suite       = tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
)

// plainOn writes without TLS on the given routes, and with TLS on the others.
func plainOn(routes string) func(*endpoint, string) bool {
	return func(e *endpoint, route string) bool {
		if strings.Contains(routes, route) {
			return plaintext.writes(e, route)
		}
		return alice.writes(e, route)
	}
}

var guards = []guard{
	{flag: "cert-file", strict: serverTLS, passes: plaintext.writes, routes: allRoutes},
	{flag: "listen-client-urls", strict: serverTLS, lax: bothSchemes, passes: plaintext.writes, routes: allRoutes},
	narrowed(serverTLS, "listen-client-http-urls", "https://$http", "http://$http", plainOn("JSON websocket"), "JSON websocket"),
	narrowed(serverTLS, "console-listen", "$console", "http://$console", plainOn("console"), "console"),
	{flag: "client-cert-auth", strict: mutualTLS + "--client-cert-auth", lax: serverTLS, passes: visitor{certificate: "none"}.writes, routes: allRoutes},
	narrowed(serverTLS, "trusted-ca-file", "$certs/ca.crt", "$certs/both.crt", visitor{certificate: "foreign/eve"}.writes, allRoutes),
	added(mutualTLS, "--client-crl-file=$certs/bob.crl", bob.writes, allRoutes),
	narrowed(mutualTLS, "client-cert-allowed-cn", "alice", "bob,alice", bob.writes, allRoutes),
	added(mutualTLS, "--client-cert-allowed-hostname=alice.example", bob.writes, allRoutes),
	added(serverTLS, "--tls-min-version=TLS1.3", visitor{certificate: "none", version: tls.VersionTLS12}.writes, allRoutes),
	narrowed(serverTLS, "tls-max-version", "TLS1.3", "TLS1.2", func(e *endpoint, route string) bool {
		return !visitor{certificate: "none", version: tls.VersionTLS13}.writes(e, route)
	}, allRoutes),
	added(serverTLS, "--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", visitor{certificate: "none", version: tls.VersionTLS12, suite: suite}.writes, allRoutes),
	added(mutualTLS, "--audit-log-file=$dir/audit", unaudited, writeRoutes),
	narrowed("", "cors", "https://app.example", "*", crossOrigin, "JSON"),
	narrowed("", "host-whitelist", "127.0.0.1", "127.0.0.1,other.example", visitor{host: "other.example"}.writes, "JSON websocket console"),
	added("", "--without-json", plaintext.writes, "JSON websocket"),
	narrowed("", "enable-pprof", "false", "true", profiles, "JSON"),
	// The console's writes have the permissions of any other route.
	{flag: "console-writes", strict: "--console-writes=false", passes: plaintext.writes, routes: "console", uncompared: true},
	// One endpoint enables auth for all.
	{flag: "root-password-file", strict: "--root-password-file=$certs/password", passes: plaintext.writes, routes: allRoutes, uncompared: true},
}

// notGuards are the gateway's other flags.
const notGuards = `adapt-client-urls advertise-client-urls auth-token auth-token-ttl auto-tls backup-status-file bcrypt-cost cache-bytes cache-prefixes
	consensus election-timeout extensive-metrics grpc-keepalive-interval grpc-keepalive-min-time grpc-keepalive-timeout initial-keys key-file
	learner-watches listen-metrics-urls max-concurrent-streams max-connection-age max-request-bytes max-staleness max-txn-ops
	member memory-budget name name-from-dns nats registration-ttl request-timeout self-signed-cert-validity unsent-bytes warning-apply-duration
	warning-unary-request-duration watch-progress-notify-interval watch-progress-on-handover watch-ring-bytes`

func TestEachGuardAtEachEndpoint(t *testing.T) {
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	fs.SetNormalizeFunc(gatewayd.Command().Flags().GetNormalizeFunc())
	new(gatewayd.Config).AddFlags(fs)
	fs.VisitAll(func(f *pflag.Flag) {
		hasRow := slices.ContainsFunc(guards, func(g guard) bool { return fs.Lookup(g.flag) == f })
		if hasRow == slices.Contains(strings.Fields(notGuards), f.Name) {
			t.Errorf("--%s needs either a row in guards or an entry in notGuards", f.Name)
		}
	})
	certs := newCertificates(t)
	for _, g := range guards {
		if testing.Short() && g.flag != "client-cert-auth" {
			continue
		}
		t.Run(g.flag+"/member", func(t *testing.T) {
			t.Parallel()
			member := startMember(t, certs, g.strict+" --allow-unauthenticated-peers")
			g.try(member, g.routes)
			g.compare(member, member.addGateway(g.lax))
		})
		t.Run(g.flag+"/gateway", func(t *testing.T) {
			t.Parallel()
			member := startMember(t, certs, g.lax+" --allow-unauthenticated-peers")
			g.try(member, "")
			gateway := member.addGateway(g.strict)
			g.try(gateway, g.routes)
			g.compare(gateway, member)
		})
	}
}

func (g guard) try(e *endpoint, guarded string) {
	for route := range strings.FieldsSeq(allRoutes) {
		passed := g.passes(e, route)
		if passed == strings.Contains(guarded, route) {
			e.t.Errorf("%s at the %s: passed is %t, and the guarded routes are %q", route, e.name, passed, guarded)
		}
	}
}

// compare checks that the status names the lax endpoint and the flag, and nothing about the strict endpoint.
func (g guard) compare(strict, lax *endpoint) {
	if g.uncompared {
		return
	}
	admitted := plaintext
	if strings.Contains(g.strict, serverTLS) {
		admitted = alice
	}
	eventually(lax.t, "both endpoints are registered", func() bool { return len(admitted.status(strict).Gateways) == 2 })
	for _, row := range admitted.status(strict).Gateways {
		text := strings.Join(row.Weaknesses, "\n")
		if (row.Name == strict.name && text != "") || (row.Name == lax.name && !strings.Contains(text, "--"+g.flag+" ")) {
			lax.t.Errorf("the weaknesses of the %s are %q", row.Name, text)
		}
	}
}

func TestOutdatedRevocationListIsReportedUntilItIsReplaced(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	certs := newCertificates(t)
	member := startMember(t, certs, mutualTLS+"--client-crl-file=$certs/empty.crl")
	gateway := member.addGateway(mutualTLS + "--client-crl-file=$certs/bob.crl")
	alerts := func() bool {
		_, metrics := alice.request(gateway, http.MethodGet, gateway.http+"/metrics", "")
		return strings.Contains(metrics, `quartet_gatewayd_weaker_guard{flag="--client-crl-file",name="member"} 1`)
	}
	member.awaitLog("--client-crl-file is weaker than at gateway gateway")
	eventually(t, "the metric names the member", alerts)
	check(t, os.WriteFile(certs+"/empty.crl", []byte(read(certs+"/bob.crl")), 0o600))
	member.awaitLog("no longer differ")
	eventually(t, "the metric is gone", func() bool { return !alerts() })
}
