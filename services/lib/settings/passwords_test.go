package settings

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// marked returns a flag with the property that the servers declare for it.
func marked(name string) *pflag.Flag {
	properties := map[string]Property{
		"listen": Address, "listen-peer-urls": Address, "initial-cluster": Address, "member": Address,
		"consensus": DaemonAddress, "seed": DaemonAddress, "nats": BusAddress, "initial-cluster-token": Opaque,
	}
	var fs pflag.FlagSet
	fs.String(name, "", "")
	properties[name].Mark(&fs, name)
	return fs.Lookup(name)
}

func TestUsableSettingsPass(t *testing.T) {
	for _, test := range []struct{ flag, value, shown string }{
		{"data-dir", "/var/lib/a:b@c", ""},
		{"client-cert-allowed-cn", "system:me@example.org", ""},
		{"listen", "unix:@abstract", ""},
		{"initial-cluster-token", "https://a:b/c@d", "https://a:xxxxx@d"},
		{"consensus", "a:1,http://b:1,unix:/run/quartet@1/socket", ""},
		{"listen-peer-urls", "http://a:1, unixs:///run/quartet@1/localhost:2380", ""},
		{"initial-cluster", "a@x=http://a:1,b@x=http://b:1", ""},
		{"member", "name=a@x,peer=http://a:1,store=unix:/run/quartet@1/s,name=b@x,peer=b:1", ""},
		{"member", "name=a,peer=http://a:1,store=unix:@abstract", ""},
		{"restore-from", "s3://bucket/me@example.org?endpoint=http://a:1", ""},
		{"restore-from", "/backups/12:00@a", ""},
		{"nats", "a,nats://b:1", ""},
		{"initial-cluster", "a=http://u:p@:%2C=@a:1,b=https://:q@[::1]:1", "a=http://u:xxxxx@a:1,b=https://:xxxxx@[::1]:1"},
		{"nats", "a:1,token@c,tls://u:p%20@[::1]:1,ws://u:p@d:1/path\n", "a:1,xxxxx@c,tls://xxxxx@[::1]:1,ws://xxxxx@d:1/path\n"},
	} {
		if test.shown == "" {
			test.shown = test.value
		}
		if got := Hide(marked(test.flag), test.value); got != test.shown {
			t.Errorf("got %s, want %s", got, test.shown)
		}
		if err := checkPassword(marked(test.flag), test.value); err != nil {
			t.Error(err)
		}
	}
}

func TestNoCharacterRevealsAPassword(t *testing.T) {
	for _, setting := range []string{"nats nats://u:?@h:1", "nats a:1,u:?@h:1", "seed u:?@h:1", "listen-peer-urls http://a:1,http://u:?@h:1"} {
		flag, pattern, _ := strings.Cut(setting, " ")
		for _, first := range "@/:,%# \"'\\=?[é\n" {
			for _, second := range "@/:,%# \"'\\=?[é\n" {
				value := strings.Replace(pattern, "?", "HUSH"+string(first)+"HUSH"+string(second)+"HUSH", 1)
				if flag == "nats" && first == '@' && second == ',' {
					continue // a valid list of two servers
				}
				if shown := Hide(marked(flag), value); strings.Contains(shown, "HUSH") || checkPassword(marked(flag), shown) == nil {
					t.Errorf("%q is shown as %q, which must be refused", value, shown)
				}
			}
		}
	}
}
