package gatewayd

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/gatewayd/internal/inherit"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/certs"
)

// parsed returns the configuration of a command line.
func parsed(t *testing.T, flags string) Config {
	c := DefaultConfig()
	fs := c.flags()
	err := fs.Parse(strings.Fields(flags))
	if err != nil {
		t.Fatal(err)
	}
	fs.Visit(func(f *pflag.Flag) { c.specified = append(c.specified, f.Name) })
	return c
}

func enforcer(t *testing.T, flags string) inherit.Enforcer {
	return inherit.Enforcer{Self: registration(t, "added", flags), Explicit: parsed(t, flags).explicitGuards()}
}

// membersWith returns a view with one member for each command line.
func membersWith(t *testing.T, lines ...string) (view cluster.View) {
	for i, flags := range lines {
		status := &consensuspb.Status{ClientSettings: (&Gatewayd{config: parsed(t, flags)}).Settings()}
		view.Members = append(view.Members, cluster.Member{Member: &consensuspb.Member{Name: fmt.Sprint("m", i)}, Status: status})
	}
	return view
}

// refusedFlags names the guards that an error calls weaker.
func refusedFlags(err error) string {
	var flags []string
	for _, match := range regexp.MustCompile(`--(\S+) is weaker`).FindAllStringSubmatch(fmt.Sprint(err), -1) {
		flags = append(flags, match[1])
	}
	return strings.Join(flags, " ")
}

func TestGatewayRefusesToLackAGuardOnAccess(t *testing.T) {
	dir := t.TempDir()
	ca, err := certs.Open(dir)
	if err == nil {
		err = ca.Revoke(dir + "/crl")
	}
	if err != nil {
		t.Fatal(err)
	}
	const secure = "--auto-tls "
	mutual := secure + "--trusted-ca-file=" + dir + "/ca.crt "
	all := mutual + "--client-crl-file=" + dir + "/crl --client-cert-allowed-cn=a --client-cert-allowed-hostname=a "
	for name, c := range map[string]struct{ gateway, member, want string }{
		"defaults":                 {"", "", ""},
		"same guards":              {all, all, ""},
		"stricter gateway":         {all + "--without-json", "--cors=*", ""},
		"no TLS":                   {"", secure, "listen-client-urls"},
		"address without a scheme": {"--client-listen=:1", secure, "listen-client-urls"},
		"chosen address":           {"--client-listen=http://localhost:1", secure, ""},
		"no certificates":          {secure, all, "client-cert-auth"},
		"certificates waived":      {secure + "--client-cert-auth=false", all, ""},
		"certificates but no TLS":  {all + "--client-cert-auth --client-listen=http://localhost:1", all, "client-cert-auth"},
		"any CA":                   {secure + "--client-cert-auth", mutual, "trusted-ca-file"},
		"any certificate":          {mutual, all, "client-cert-allowed-cn client-cert-allowed-hostname client-crl-file"},
		"rules waived":             {mutual + "--client-crl-file= --client-cert-allowed-cn=b --client-cert-allowed-hostname=", all, ""},
		"HTTP":                     {"", "--without-json --host-whitelist=a", "host-whitelist without-json"},
		"HTTP waived":              {"--without-json=false --host-whitelist=* --cors=*", "--without-json --host-whitelist=a", ""},
		"no guards on access":      {secure, secure + "--tls-min-version=TLS1.3 --audit-log-file=a", ""},
	} {
		e, other := enforcer(t, c.gateway), registration(t, "other", c.member)
		other.Separate = true
		err := e.AtStart(membersWith(t, c.gateway), []*logpb.Gateway{other})
		if err != nil {
			t.Errorf("%s: a gateway cannot follow the members before another gateway does: %v", name, err)
		}
		for when, err := range map[string]error{
			"beside one member":  e.AtStart(membersWith(t, c.gateway, c.member), nil),
			"beside one gateway": e.AtStart(cluster.View{}, []*logpb.Gateway{other}),
			"after all members":  e.WhileRunning(membersWith(t, c.member, c.member)),
		} {
			if refusedFlags(err) != c.want {
				t.Errorf("%s, %s: got %v, want %q", name, when, err, c.want)
			}
		}
		for _, view := range []cluster.View{{}, membersWith(t, c.member, c.gateway, c.member)} {
			err := e.WhileRunning(view)
			if err != nil {
				t.Errorf("%s: a running gateway stops before all members are stricter: %v", name, err)
			}
		}
	}
}

func TestInheritedOriginDoesNotOutliveTheMembers(t *testing.T) {
	e := inherit.Enforcer{Self: registration(t, "added", "--cors=https://a,https://b")}
	for members, want := range map[string]string{"--cors=https://b,https://a": "", "--cors=*": "", "--cors=https://a": "cors", "": "cors"} {
		err := e.WhileRunning(membersWith(t, members))
		if refusedFlags(err) != want {
			t.Errorf("members with %q: got %v", members, err)
		}
	}
}
