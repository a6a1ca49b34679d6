package gatewayd

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/gatewayd/internal/identity"
	"github.com/quartet-kv/quartet/gatewayd/internal/inherit"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/certs"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// parsed returns the configuration of a command line.
func parsed(t *testing.T, flags string) Config {
	c := DefaultConfig()
	fs := c.flags()
	err := fs.Parse(strings.Fields(flags))
	if err != nil {
		t.Fatal(err)
	}
	c.specified = specifiedFlags(fs)
	return c
}

func enforcer(t *testing.T, flags string) inherit.Enforcer {
	return parsed(t, flags).enforcer(registration(t, "added", flags))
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

func TestGatewayAdoptsStricterGuardsAndNeverWidens(t *testing.T) {
	const a, ab, all, none = "--cors=a ", "--cors=a,b ", "--cors=* ", ""
	for name, c := range map[string]struct {
		own, chosen string
		members     []string
		want        string
	}{
		"unchanged":        {own: ab, members: []string{"--cors=b,a"}, want: ab},
		"narrowed":         {own: ab, members: []string{a, ab, a}, want: a},
		"one member":       {own: ab, members: []string{ab, "--without-json", ab}, want: ab},
		"removed":          {own: ab, members: []string{none}, want: none},
		"replaced":         {own: ab, members: []string{"--cors=a,c"}, want: a},
		"wildcard ends":    {own: all, members: []string{ab, all, a}, want: ab},
		"wildcard stays":   {own: all, members: []string{all, all, a}, want: all},
		"widened":          {own: a + "--without-json", members: []string{all}, want: a + "--without-json"},
		"JSON":             {own: none, members: []string{"--without-json"}, want: "--without-json"},
		"chosen":           {own: ab, chosen: ab + "--without-json=false", members: []string{"--without-json"}, want: ab},
		"no member's port": {own: ab, want: ab},
	} {
		config := parsed(t, c.own)
		config.specified = parsed(t, c.chosen).specified
		applied := config
		check := newGuardCheck(config, identity.Gateway{Settings: config.registeredSettings()}, nil, slog.New(slog.DiscardHandler))
		check.narrow = func(cors []string, withoutJSON bool) {
			applied.CORS = cors
			applied.WithoutJSON = withoutJSON
		}
		view := membersWith(t, c.members...)
		check.adopt(view)
		want := parsed(t, c.want).registeredSettings()
		if !maps.Equal(applied.registeredSettings(), want) || !maps.Equal(check.config.Load().registeredSettings(), want) {
			t.Errorf("%s: the origins are %q, and --without-json is %t", name, applied.CORS, applied.WithoutJSON)
		}
		if err := check.enforcer.WhileRunning(view); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestGatewayStartsWhileTheMembersNarrowAGuard(t *testing.T) {
	g := &Gatewayd{config: DefaultConfig(), log: slog.New(slog.DiscardHandler)}
	view := membersWith(t, "--cors=a,b", "--cors=a --without-json", "--cors=a,b")
	c := g.inheritFrom(view)
	err := c.enforcer(&logpb.Gateway{Settings: c.registeredSettings()}).AtStart(view, nil)
	if err != nil || fmt.Sprint(c.CORS, c.WithoutJSON) != "[a] true" {
		t.Errorf("origins %q, --without-json=%t: %v", c.CORS, c.WithoutJSON, err)
	}
}

// filed returns the Enforcer of a gateway with a configuration file, after flags and variables have been applied.
func filed(t *testing.T, file string, args ...string) inherit.Enforcer {
	path := filepath.Join(t.TempDir(), "gateway.yaml")
	c := DefaultConfig()
	fs := c.flags()
	source := settings.New("gatewayd", fs)
	err := errors.Join(os.WriteFile(path, []byte(file), 0o600), fs.Parse(append(args, "--config-file="+path)))
	if err == nil {
		_, err = source.Load(nil, c.TLS.Validate)
	}
	if err != nil {
		t.Fatal(err)
	}
	c.specified = specifiedFlags(fs)
	return c.enforcer(&logpb.Gateway{Name: "added", Settings: c.registeredSettings()})
}

func TestOnlyAFlagOrAVariableAllowsAWeakerGuard(t *testing.T) {
	dir := t.TempDir()
	ca, err := certs.Open(dir)
	if err == nil {
		err = ca.Revoke(dir + "/crl")
	}
	if err != nil {
		t.Fatal(err)
	}
	mutual := "--auto-tls --trusted-ca-file=" + dir + "/ca.crt "
	mutualKeys := "auto-tls: true\ntrusted-ca-file: " + dir + "/ca.crt\n"
	advice := regexp.MustCompile(`difference with (--\S+)(?: \(or (\w+)=(\S+)\))?; the key in \S+gateway.yaml:\d`)
	fill := strings.NewReplacer("'", "", "HOST:PORT", "localhost:1").Replace
	for _, c := range []struct {
		file, member, want string
		listed             bool // the file sets the guard, but admits more
	}{
		{mutualKeys + "client-cert-allowed-cn: [a]\ncors: [a]", mutual + "--client-cert-allowed-cn=a,b --cors=a,b", "", true},
		{"host-whitelist: [gateway]", "--host-whitelist=member", "", true},
		{"client-cert-auth: false\ncors: []\nhost-whitelist: []\nwithout-json: false", "--cors=a", "", false},
		{"client-listen: http://localhost:1", "--auto-tls", "listen-client-urls", false},
		{"auto-tls: true\nclient-cert-auth: false", mutual, "client-cert-auth", false},
		{"auto-tls: true\nclient-cert-auth: true\ntrusted-ca-file: ''", mutual, "trusted-ca-file", false},
		{mutualKeys + "client-crl-file: ''", mutual + "--client-crl-file=" + dir + "/crl", "client-crl-file", false},
		{mutualKeys + "client-cert-allowed-hostname: ''", mutual + "--client-cert-allowed-hostname=a", "client-cert-allowed-hostname", false},
		{mutualKeys + "client-cert-allowed-cn: [a, b]", mutual + "--client-cert-allowed-cn=a", "client-cert-allowed-cn", true},
		{"host-whitelist: '*'", "--host-whitelist=a", "host-whitelist", false},
		{"without-json: false", "--without-json", "without-json", false},
		{"cors: [a, b]", "--cors=a", "cors", true},
		{mutualKeys + "client-http-listen: http://localhost:2", mutual, "listen-client-http-urls", true},
		{mutualKeys + "console-listen: http://localhost:2", mutual, "console-listen", true},
		{mutualKeys + "console-listen: localhost:2\nclient-http-listen: localhost:3", mutual, "", true},
		{"console-listen: 0.0.0.0:2\nclient-http-listen: 0.0.0.0:3", "", "", true},
	} {
		t.Run(c.want, func(t *testing.T) {
			view, row := membersWith(t, c.member), registration(t, "m0", c.member)
			start := func(args ...string) error { return filed(t, c.file, args...).AtStart(view, []*logpb.Gateway{row}) }
			err := start()
			if refusedFlags(err) != c.want {
				t.Fatalf("%q: got %v", c.file, err)
			}
			separate := registration(t, "other", c.member)
			separate.Separate = true
			split := filed(t, c.file).AtStart(cluster.View{}, []*logpb.Gateway{separate})
			running := filed(t, c.file).WhileRunning(view)
			if off := c.want != "" && !c.listed; (split != nil) != off || (running != nil) != off {
				t.Errorf("%q: in the split mode %v, and while running %v", c.file, split, running)
			}
			if err == nil {
				return
			}
			remedy := advice.FindStringSubmatch(err.Error())
			if remedy == nil {
				t.Fatalf("no advice in %v", err)
			}
			if err := start(fill(remedy[1])); err != nil {
				t.Errorf("with %s: %v", remedy[1], err)
			}
			if remedy[2] != "" {
				t.Setenv(remedy[2], fill(remedy[3]))
				if err := start(); err != nil {
					t.Errorf("with %s: %v", remedy[2], err)
				}
			}
		})
	}
}

// Earlier releases print an unset list as [].
func TestPrintedFileKeepsTheChoiceOfNoOrigins(t *testing.T) {
	var printed strings.Builder
	cmd := Command()
	cmd.SetOut(&printed)
	cmd.SetArgs([]string{"--consensus=c:1", "--cors=", "--print-config"})
	err := cmd.Execute()
	if err != nil {
		t.Fatal(err)
	}
	line := regexp.MustCompile(`cors: .*`).FindString(printed.String())
	if filed(t, line).Filed["cors"] == nil || filed(t, "cors: []").Filed["cors"] != nil {
		t.Errorf("only %q must keep the gateway from inheriting origins", line)
	}
}
