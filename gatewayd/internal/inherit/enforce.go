package inherit

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// MemberGuards returns the enforced guards that are on, for a member's status. It keeps the elements only of --cors.
func MemberGuards(registered map[string]string) map[string]string {
	guards := make(map[string]string)
	for _, g := range Guards {
		value, known := registered[GuardPrefix+g.Flag]
		if g.Override == "" || g.optional || !known || value == Unguarded {
			continue
		}
		if g.Flag != originsGuard {
			value = Set()
		}
		guards[GuardPrefix+g.Flag] = value
	}
	return guards
}

// Enforcer decides whether a separate gateway may serve.
type Enforcer struct {
	// Self needs Name, ClientUrls and Settings.
	Self *logpb.Gateway
	// Chosen names the guards that a flag or a variable has set. They may be weaker than elsewhere.
	Chosen []string
	// Filed has the flags that the configuration file has set, by name.
	Filed map[string]*pflag.Flag
}

// AtStart returns an error if any member has a stricter guard, according to its status or its registration. Separate
// gateways count only in the split mode, and only against a guard that is off. They could otherwise not change one by one.
func (e Enforcer) AtStart(view cluster.View, registered []*logpb.Gateway) error {
	var all []error
	for _, g := range e.enforced() {
		var others []*logpb.Gateway
		if e.lacks(g) || g.Flag == originsGuard { // a status has no other elements
			others = memberGateways(view)
		}
		for _, other := range registered {
			if !other.Separate || (e.lacks(g) && IsSplit(view)) {
				others = append(others, other)
			}
		}
		if names := g.stricter(e.Self, others); len(names) > 0 {
			all = append(all, e.refusal(g, names))
		}
	}
	return errors.Join(all...)
}

// IsSplit reports whether no member is known to have its own gateway.
func IsSplit(view cluster.View) bool { return len(memberGateways(view)) == 0 }

// WhileRunning returns an error if all members have a guard that is off at the gateway. The caller must first adopt the
// guards that it can.
func (e Enforcer) WhileRunning(view cluster.View) error {
	var all []error
	members := memberGateways(view)
	for _, g := range e.enforced() {
		if names := g.stricter(e.Self, members); e.lacks(g) && len(names) >= max(1, len(members)) {
			all = append(all, e.refusal(g, names))
		}
	}
	return errors.Join(all...)
}

// enforced returns the guards that must not be weaker than elsewhere.
func (e Enforcer) enforced() []Guard {
	verifies := e.Self.Settings[GuardPrefix+certificateGuard] != Unguarded
	return slices.DeleteFunc(slices.Clone(Guards), func(g Guard) bool {
		flag, _, _ := strings.Cut(g.Override, "=")
		return flag == "" || slices.Contains(e.Chosen, g.Flag) || (g.needsCertificates && !verifies) || (g.optional && e.Filed[flag] == nil)
	})
}

func (e Enforcer) lacks(g Guard) bool { return e.Self.Settings[GuardPrefix+g.Flag] == Unguarded }

// refusal describes a weaker guard, with the flag that allows it. A list from the file keeps its value in that flag.
func (e Enforcer) refusal(g Guard, stricter []string) error {
	flag, value, _ := strings.Cut(g.Override, "=")
	var note string
	if f := e.Filed[flag]; f != nil {
		note = fmt.Sprintf("; the key in %s cannot allow it", settings.FileLine(f))
		if !e.lacks(g) {
			value = settings.Text(f)
		}
	}
	advice := settings.Advice(flag, value)
	if value == "" { // an empty variable counts as unset
		advice = "--" + flag + "=''"
	}
	return fmt.Errorf("refusing to serve, because %s; give it the same protection, or allow the difference with %s%s",
		g.describe(slices.Compact(slices.Sorted(slices.Values(stricter)))), advice, note)
}

// memberGateways returns the gateways inside the members, as their last statuses describe them.
func memberGateways(view cluster.View) (all []*logpb.Gateway) {
	for _, m := range view.Members {
		if published := m.Status.GetClientSettings(); published[requestBytes] != "" {
			all = append(all, &logpb.Gateway{Name: m.Name, Settings: published})
		}
	}
	return all
}
