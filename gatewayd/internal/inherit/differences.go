package inherit

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/keytext"
)

const (
	// valueBytesMax is the part of a value that Brief keeps.
	valueBytesMax = 64
	// namesMax limits the members or gateways that a sentence lists for one value, and valuesMax the values.
	namesMax, valuesMax = 3, 3
)

// Brief returns a value as short text that is safe in logs and terminals. A hash distinguishes long values.
func Brief(value string) string {
	if value == "" {
		return "empty"
	}
	if len(value) <= valueBytesMax {
		return keytext.Escape([]byte(value))
	}
	hash := sha256.Sum256([]byte(value))
	return fmt.Sprintf("%s... (hash %x)", keytext.Escape([]byte(value[:valueBytesMax])), hash[:4])
}

// Abbreviate returns the settings for a gateway's registration, whose size is limited.
func Abbreviate(settings map[string]string) map[string]string {
	brief := make(map[string]string, len(settings))
	for name, value := range settings {
		brief[name] = Brief(value)
	}
	return brief
}

// Differences returns one sentence for each setting in which the gateway differs from a member. A setting that no
// member has is compared with the registered gateways.
func (f Flags) Differences(view cluster.View, g *logpb.Gateway, registered []*logpb.Gateway) []string {
	var all []string
	for _, flag := range slices.Concat(f.Inherited, f.Compared) {
		own, ok := g.Settings[flag]
		if !ok {
			continue
		}
		var elsewhere string
		if members := atMembers(view, flag); len(members) > 0 {
			elsewhere = f.fromMembers(g, flag, members)
		} else {
			elsewhere = describeOthers(own, "gateway", atOtherGateways(g, flag, registered))
		}
		if elsewhere != "" {
			all = append(all, fmt.Sprintf("--%s is %s, but %s", flag, own, elsewhere))
		}
	}
	limit, _ := strconv.Atoi(g.Settings[requestBytes]) // 0 if it is unknown
	if m, room := tightest(view); m != nil && limit > room {
		all = append(all, fmt.Sprintf("--%s is %d, but member %s takes at most %d with --payload-bytes-max=%d; a larger write times out",
			requestBytes, limit, Brief(m.Name), room, m.Status.PayloadBytesMax))
	}
	return all
}

// fromMembers describes the members that differ from a gateway, with a remedy if one flag of the gateway is at fault.
// A member's own gateway that agrees with most members has no difference, so that a report names only the exceptions.
func (f Flags) fromMembers(g *logpb.Gateway, flag string, members []holder) string {
	for i := range members {
		members[i].value = Brief(members[i].value)
	}
	own, common := g.Settings[flag], mostCommon(members)
	text := describeOthers(own, "member", members)
	switch {
	case own == common && !g.Separate:
		return ""
	case own == common || !g.Separate || !slices.Contains(f.Inherited, flag):
		return text
	case strings.HasPrefix(common, "jwt,sign-method=HS"):
		return text + "; give the gateway the members' flag and shared key"
	default:
		return text + "; a restart adopts that unless the gateway has its own flag"
	}
}

func atOtherGateways(g *logpb.Gateway, flag string, registered []*logpb.Gateway) (all []holder) {
	for _, other := range registered {
		if value, ok := other.Settings[flag]; ok && other.Name != g.Name {
			all = append(all, holder{other.Name, value})
		}
	}
	return all
}

// describeOthers lists the values other than own with their holders, as in "5s at members a, b and 9s at member c".
func describeOthers(own, kind string, holders []holder) string {
	var values []string
	names := make(map[string][]string)
	for _, h := range holders {
		if h.value == own {
			continue
		}
		if names[h.value] == nil {
			values = append(values, h.value)
		}
		names[h.value] = append(names[h.value], Brief(h.name))
	}
	var parts []string
	for _, value := range values[:min(len(values), valuesMax)] {
		parts = append(parts, value+" at "+listNames(kind, names[value]))
	}
	return strings.Join(parts, " and ")
}

func listNames(kind string, names []string) string {
	slices.Sort(names)
	switch {
	case len(names) == 1:
		return kind + " " + names[0]
	case len(names) > namesMax:
		return fmt.Sprintf("%ss %s and %d more", kind, strings.Join(names[:namesMax], ", "), len(names)-namesMax)
	default:
		return kind + "s " + strings.Join(names, ", ")
	}
}
