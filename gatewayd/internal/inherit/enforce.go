package inherit

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// certificateGuard is on if a port verifies client certificates.
const certificateGuard = "client-cert-auth"

// accessGuards are the guards that keep clients out and that a gateway can lack without a flag of its own. Each has the
// setting with which an operator accepts that lack.
var accessGuards = map[string]string{
	"listen-client-urls":           "--client-listen=http://HOST:PORT",
	certificateGuard:               "--client-cert-auth=false",
	"trusted-ca-file":              `--trusted-ca-file=""`,
	"client-crl-file":              `--client-crl-file=""`,
	"client-cert-allowed-cn":       `--client-cert-allowed-cn=""`,
	"client-cert-allowed-hostname": `--client-cert-allowed-hostname=""`,
	"cors":                         "--cors=ORIGINS",
	"host-whitelist":               `--host-whitelist="*"`,
	"without-json":                 "--without-json=false",
}

// certificateRules have an effect only together with certificateGuard.
var certificateRules = []string{"trusted-ca-file", "client-crl-file", "client-cert-allowed-cn", "client-cert-allowed-hostname"}

// MemberGuards returns the access guards that are on, for a member's status. It keeps the elements only of --cors, the one
// list that a gateway inherits. Any other list is either absent at a gateway or set explicitly, so it is not compared.
func MemberGuards(registered map[string]string) map[string]string {
	guards := make(map[string]string)
	for flag := range accessGuards {
		value, known := registered[GuardPrefix+flag]
		if !known || value == Unguarded {
			continue
		}
		if flag != "cors" {
			value = Set()
		}
		guards[GuardPrefix+flag] = value
	}
	return guards
}

// Enforcer decides whether a separate gateway may serve.
type Enforcer struct {
	// Self needs Name, ClientUrls and Settings.
	Self *logpb.Gateway
	// Explicit names the flags whose values the operator has chosen.
	Explicit []string
}

// AtStart returns an error if any member has a stricter access guard, according to its status or its registration. Separate
// gateways count only in the split mode. Beside members, they could otherwise not follow one by one when a guard is removed.
func (e Enforcer) AtStart(view cluster.View, registered []*logpb.Gateway) error {
	others := memberGateways(view)
	for _, g := range registered {
		if !g.Separate || IsSplit(view) {
			others = append(others, g)
		}
	}
	return e.check(others, 1)
}

// IsSplit reports whether no member is known to have its own gateway.
func IsSplit(view cluster.View) bool { return len(memberGateways(view)) == 0 }

// WhileRunning returns an error if all members have a stricter access guard.
func (e Enforcer) WhileRunning(view cluster.View) error {
	members := memberGateways(view)
	return e.check(members, max(1, len(members)))
}

// check names each access guard that is not explicit, and that is stricter at the given number of other endpoints.
func (e Enforcer) check(others []*logpb.Gateway, least int) error {
	var all []error
	verifies := e.Self.Settings[GuardPrefix+certificateGuard] != Unguarded
	for _, flag := range slices.Sorted(maps.Keys(accessGuards)) {
		if slices.Contains(e.Explicit, flag) || (!verifies && slices.Contains(certificateRules, flag)) {
			continue
		}
		if names := stricter(flag, e.Self, others); len(names) >= least {
			all = append(all, fmt.Errorf("refusing to serve, because %s; give it the same protection, or allow the difference with %s",
				describeWeakness(flag, slices.Compact(slices.Sorted(slices.Values(names)))), accessGuards[flag]))
		}
	}
	return errors.Join(all...)
}

// memberGateways returns the gateways inside the members, as their last statuses describe them.
func memberGateways(view cluster.View) (all []*logpb.Gateway) {
	for _, m := range view.Members {
		if settings := m.Status.GetClientSettings(); settings[requestBytes] != "" {
			all = append(all, &logpb.Gateway{Name: m.Name, Settings: settings})
		}
	}
	return all
}
