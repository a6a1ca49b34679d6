package gatewayd_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/gatewayd"
)

func TestConfigNamesEveryViolation(t *testing.T) {
	c := gatewayd.DefaultConfig()
	c.ClientListen, c.ElectionTimeout = nil, 0
	c.TxnOpsMax, c.RequestBytesMax = -1, 64<<20
	c.AdvertiseClientURLs = []string{"host:port", "ftp://host:1", "http://host"}
	err := c.Validate()
	for _, flag := range []string{"--client-listen", "--consensus", "--max-txn-ops", "--max-request-bytes", "--election-timeout=0s: use at least 10ms", "--advertise-client-urls=host:port", "--advertise-client-urls=ftp:", "--advertise-client-urls=http://host"} {
		if err == nil || !strings.Contains(err.Error(), flag) {
			t.Errorf("%s is not in %v", flag, err)
		}
	}
	c = gatewayd.DefaultConfig()
	c.Consensus = []string{"127.0.0.1:2380"}
	if err := c.Validate(); err != nil {
		t.Errorf("the defaults: %v", err)
	}
}

func TestTLSConfigNamesEveryViolation(t *testing.T) {
	c := gatewayd.DefaultConfig()
	c.Consensus = []string{"127.0.0.1:2380"}
	c.ClientListen = []string{"https://127.0.0.1:2379"}
	c.TLS.CipherSuites, c.TLS.MinVersion, c.TLS.MaxVersion, c.TLS.KeyFile = []string{"ROT13"}, "TLS1.1", "SSL3", "k"
	err := c.Validate()
	for _, text := range []string{"--client-listen", "--cipher-suites=ROT13", "--tls-min-version=TLS1.1", "--tls-max-version=SSL3", "--key-file=k"} {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%s is not in %v", text, err)
		}
	}
}

func TestRootPasswordFileHas1To72Bytes(t *testing.T) {
	c := gatewayd.DefaultConfig()
	c.Consensus = []string{"127.0.0.1:2380"}
	c.RootPasswordFile = filepath.Join(t.TempDir(), "password")
	longest := strings.Repeat("x", 72)
	for content, valid := range map[string]bool{"a": true, "\ufeff" + longest + "\r\n": true, "": false, "\ufeff\r\n": false, longest + "x": false} {
		err := os.WriteFile(c.RootPasswordFile, []byte(content), 0o600)
		if err != nil {
			t.Fatal(err)
		}
		err = c.Validate()
		if (err == nil) != valid {
			t.Errorf("%q: got %v", content, err)
		}
	}
}

func TestFlagsHaveOtherNames(t *testing.T) {
	for alias, name := range map[string]string{"cluster": "consensus", "listen-client-urls": "client-listen", "listen-client-http-urls": "client-http-listen"} {
		cmd := gatewayd.Command()
		err := cmd.ParseFlags([]string{"--" + alias + "=a:1,b:1"})
		if got := cmd.Flag(name).Value.String(); err != nil || got != "[a:1,b:1]" {
			t.Errorf("--%s: %s, %v", alias, got, err)
		}
	}
}
