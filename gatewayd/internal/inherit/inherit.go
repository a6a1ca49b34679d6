// Package inherit determines which settings a separate gateway takes from the members, and names the differences that
// remain. A setting is the text of a flag of gatewayd whose value clients can notice.
//
// # Inheritance
//
// Each consensusd sends the settings of its member in its status. No gateway can start without such a status, so
// inheritance needs no quorum, store or registration. A member without a gateway sends only its election timeout and its
// payload limit.
//
// A gateway inherits before it serves clients. If the members disagree, it takes the most common value, but the strictest
// value of a guard. Later it only adopts stricter guards (adopt.go). Gateways never inherit from each other, because a
// value would then outlive the flag that has set it.
//
// # Differences
//
// Each gateway publishes its effective settings in its registration, so that any gateway can report the differences of
// all. The reference is the last status of each member. A setting that no member has is compared between the gateways.
//
// # Guards
//
// A guard is a setting that protects a client port. Each gateway, also inside a member, registers the set of what each
// guard admits. A guard is weaker if it admits something that another gateway refuses.
//
// Each guard is one row in table.go. A weaker guard is reported. A separate gateway also refuses to serve with it, if the
// guard keeps clients out and neither a flag nor a variable has set it (enforce.go). For that check, each member adds its
// guards to its status.
package inherit

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// The properties of a gateway's flags. The gateway publishes the values of these flags.
const (
	// Inherited marks a flag that is inherited and compared.
	Inherited settings.Property = "inherited"
	// Compared marks a flag that is only compared.
	Compared settings.Property = "compared"
)

// Flags names the flags that have one of these properties.
type Flags struct{ Inherited, Compared []string }

// FlagsOf returns the Flags of a gateway's flag set.
func FlagsOf(fs *pflag.FlagSet) (flags Flags) {
	fs.VisitAll(func(f *pflag.Flag) {
		if Inherited.Of(f) {
			flags.Inherited = append(flags.Inherited, f.Name)
		} else if Compared.Of(f) {
			flags.Compared = append(flags.Compared, f.Name)
		}
	})
	return flags
}

const (
	requestBytes = "max-request-bytes"
	// entryOverheadBytes is the room that a log entry needs beside a request, mainly for the user's name.
	entryOverheadBytes = 64 << 10
	// membersPatience is how long a starting gateway waits for further members after the first has responded.
	membersPatience = time.Second
)

// AwaitMembers returns the view from which a gateway inherits. It waits without limit for the first member, and then
// up to membersPatience for those that could change the result.
func AwaitMembers(ctx context.Context, d *cluster.Directory) (cluster.View, error) {
	var first time.Time
	for {
		changed := d.Changed()
		view, wait := d.View(), membersPatience
		if slices.ContainsFunc(view.Members, responded) {
			if first.IsZero() {
				first = time.Now()
			}
			wait -= time.Since(first)
			if wait <= 0 || decided(view) {
				return view, nil
			}
		}
		err := clock.SleepOrWake(ctx, wait, changed)
		if err != nil {
			return view, err
		}
	}
}

func responded(m cluster.Member) bool { return m.Status != nil }

// decided reports whether all members have responded, or a majority has gateways with the same settings.
func decided(view cluster.View) bool {
	heard := slices.DeleteFunc(slices.Clone(view.Members), func(m cluster.Member) bool { return !responded(m) })
	for _, a := range heard {
		agreeing := 0
		for _, b := range heard {
			if maps.Equal(a.Status.ClientSettings, b.Status.ClientSettings) {
				agreeing++
			}
		}
		if agreeing > len(view.Members)/2 && a.Status.ClientSettings[requestBytes] != "" {
			return true
		}
	}
	return len(heard) == len(view.Members)
}

// Offered returns the most common value of each inherited flag among the members, with two exceptions:
//
//   - Members do not publish an empty --cors, so origins are offered only if most members with a gateway list some.
//   - If the members have no limit for requests and their log cannot take one of requestBytesMax, the result has the
//     largest limit that fits.
func (f Flags) Offered(view cluster.View, requestBytesMax int) map[string]string {
	values := make(map[string]string)
	for _, name := range f.Inherited {
		if holders := atMembers(view, name); len(holders) > 0 {
			values[name] = mostCommon(holders)
		}
	}
	if 2*len(atMembers(view, "cors")) <= len(atMembers(view, requestBytes)) {
		delete(values, "cors")
	}
	if m, room := tightest(view); m != nil && values[requestBytes] == "" && room < requestBytesMax {
		values[requestBytes] = strconv.Itoa(room)
	}
	return values
}

// KeyWithdrawn reports whether members publish their tokens, and none has the public key of an inherited --auth-token.
func KeyWithdrawn(view cluster.View, inherited string) bool {
	_, key, _ := strings.Cut(inherited, ",pub-key=")
	holders := atMembers(view, "auth-token")
	return len(holders) > 0 && !slices.ContainsFunc(holders, func(h holder) bool { return strings.HasSuffix(h.value, ",pub-key="+key) })
}

// holder is a member or a gateway, with its value of one setting.
type holder struct{ name, value string }

// atMembers returns the members that publish a setting, in the order of their IDs.
func atMembers(view cluster.View, flag string) (all []holder) {
	for _, m := range view.Members {
		if value, ok := m.Status.GetClientSettings()[flag]; ok {
			all = append(all, holder{m.Name, value})
		}
	}
	return all
}

// mostCommon prefers the earlier value in a tie, so that all gateways choose the same.
func mostCommon(holders []holder) string {
	counts := make(map[string]int)
	for _, h := range holders {
		counts[h.value]++
	}
	return slices.MaxFunc(holders, func(a, b holder) int { return counts[a.value] - counts[b.value] }).value
}

// tightest returns the member with the lowest payload limit, and the largest request that it accepts as the leader. The
// member is nil if none publishes its limit.
func tightest(view cluster.View) (member *cluster.Member, room int) {
	for _, m := range view.Members {
		payload := int(m.Status.GetPayloadBytesMax())
		fits := payload - min(entryOverheadBytes, payload/2)
		if payload > 0 && (member == nil || fits < room) {
			member, room = &m, fits
		}
	}
	return member, room
}
