package inherit

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// viewOf returns members m1, m2 and so on with values of one flag. "old" is a member that publishes nothing, and "down"
// one that has not responded.
func viewOf(flag string, values ...string) (view cluster.View) {
	for i, value := range values {
		m := cluster.Member{Member: &consensuspb.Member{Name: fmt.Sprint("m", i+1)}, Status: &consensuspb.Status{}}
		switch value {
		case "down":
			m.Status = nil
		case "old":
		default:
			m.Status.ClientSettings = map[string]string{flag: value}
		}
		view.Members = append(view.Members, m)
	}
	return view
}

func TestOriginsOfAMinorityAreNotOffered(t *testing.T) {
	for listing, want := range []string{"", "", "https://a", "https://a"} {
		view := viewOf(requestBytes, "1", "1", "1")
		for _, m := range view.Members[:listing] {
			m.Status.ClientSettings["cors"] = "https://a"
		}
		if got := flags.Offered(view, 1)["cors"]; got != want {
			t.Errorf("%d of 3 members list an origin, and %q is offered", listing, got)
		}
	}
}

func TestMostCommonValueIsOffered(t *testing.T) {
	for members, want := range map[string]struct {
		value   string
		decided bool
	}{
		"1 2 2": {"2", true}, "1 2 3": {"1", true}, "old old 3": {"3", true}, "old old old": {"", true},
		"2 down 2": {"2", true}, "down down 3": {"3", false}, "1 2 down": {"1", false}, "old old down": {"", false},
	} {
		view := viewOf(requestBytes, strings.Fields(members)...)
		if got := flags.Offered(view, 1)[requestBytes]; got != want.value || decided(view) != want.decided {
			t.Errorf("members %s offer %q, decided: %t", members, got, decided(view))
		}
	}
}

func TestRequestsFitTheLowestPayloadLimit(t *testing.T) {
	view := viewOf("", "old", "old", "old")
	view.Members[0].Status.PayloadBytesMax, view.Members[1].Status.PayloadBytesMax = 4<<20, 2<<20
	if got := flags.Offered(view, 1<<20); len(got) != 0 {
		t.Errorf("a limit that fits is replaced with %v", got)
	}
	fitting := flags.Offered(view, 3<<20)
	if fitting[requestBytes] != "2031616" || flags.Differences(view, &logpb.Gateway{Settings: fitting}, nil) != nil {
		t.Errorf("a limit that does not fit is replaced with %v", fitting)
	}
	got := flags.Differences(view, &logpb.Gateway{Settings: map[string]string{requestBytes: "3000000"}}, nil)
	if len(got) != 1 || !strings.Contains(got[0], "member m2 takes at most 2031616 with --payload-bytes-max=2097152") {
		t.Errorf("the differences are %q", got)
	}
}

func TestDifferences(t *testing.T) {
	const flag, restart = "auth-token", "; a restart adopts that unless the gateway has its own flag"
	for _, c := range []struct {
		members, gateways, want string
		inMember                bool
	}{
		{members: "a a old down", gateways: "b"},
		{members: "b b b b b", want: "b at members m1, m2, m3 and 2 more" + restart},
		{members: "a b c a", want: "b at member m2 and c at member m3"},
		{members: "a b a", inMember: true},
		{members: "a b b", inMember: true, want: "b at members m2, m3"},
		{members: "jwt,sign-method=HS256", want: "jwt,sign-method=HS256 at member m1; give the gateway the members' flag and shared key"},
		{members: "\x1b[2J", want: `\x1b[2J at member m1` + restart},
		{members: "old", gateways: "a b", want: "b at gateway g2"},
	} {
		self := &logpb.Gateway{Name: "self", Separate: !c.inMember, Settings: map[string]string{flag: "a"}}
		registered := []*logpb.Gateway{{Name: "old"}, {Name: "self", Settings: map[string]string{flag: "before its restart"}}}
		for i, value := range strings.Fields(c.gateways) {
			registered = append(registered, &logpb.Gateway{Name: fmt.Sprint("g", i+1), Settings: map[string]string{flag: value}})
		}
		var want []string
		if c.want != "" {
			want = []string{"--auth-token is a, but " + c.want}
		}
		if got := flags.Differences(viewOf(flag, strings.Fields(c.members)...), self, registered); !slices.Equal(got, want) {
			t.Errorf("members %q, gateways %q: got %q, want %q", c.members, c.gateways, got, want)
		}
	}
}

func TestLongValuesStayComparable(t *testing.T) {
	long := strings.Repeat("x", 20<<10)
	g := &logpb.Gateway{Settings: Abbreviate(map[string]string{"cors": long + "a"})}
	if size := len(g.Settings["cors"]); size > 2*valueBytesMax {
		t.Errorf("the registration has a value of %d bytes", size)
	}
	if same, other := flags.Differences(viewOf("cors", long+"a"), g, nil), flags.Differences(viewOf("cors", long+"b"), g, nil); same != nil || other == nil {
		t.Errorf("the same value gives %q, and another %q", same, other)
	}
}

func TestKeyIsWithdrawnOnceNoMemberHasIt(t *testing.T) {
	const a, b = "jwt,ttl=5m,pub-key=A", "jwt,ttl=5m,pub-key=B"
	for members, want := range map[string]bool{
		a + " " + b: false, "jwt,ttl=1h,pub-key=A " + b: false, "old down": false, b + " down": true, "simple simple": true,
	} {
		if KeyWithdrawn(viewOf("auth-token", strings.Fields(members)...), a) != want {
			t.Errorf("with the members %s, the key is withdrawn: %t", members, !want)
		}
	}
}

var flags = Flags{
	Inherited: []string{"auth-token", "cors", "election-timeout", requestBytes, "max-txn-ops"},
	Compared:  []string{"client-cert-auth", "host-whitelist", "request-timeout"},
}
