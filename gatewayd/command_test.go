package gatewayd

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestAllowedCommonNamesFromEachSource(t *testing.T) {
	file := filepath.Join(t.TempDir(), "quartet.yml")
	err := os.WriteFile(file, []byte("gatewayd:\n  client-cert-allowed-cn: [a, b]\n"), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	for flag, variable := range map[string]string{"--client-cert-allowed-cn=a,b": "", "--config-file=" + file: "", "--name=g": "a,b"} {
		t.Setenv("QUARTET_GATEWAYD_CLIENT_CERT_ALLOWED_CN", variable)
		var out strings.Builder
		cmd := Command()
		cmd.SetOut(&out)
		cmd.SetArgs([]string{"--consensus=127.0.0.1:1", "--print-config", flag})
		err = cmd.Execute()
		if err != nil || !strings.Contains(out.String(), "client-cert-allowed-cn: [a, b]") {
			t.Errorf("%s: error %v, output:\n%s", flag, err, &out)
		}
	}
}

func TestEmptyCommonNameIsNeverAllowed(t *testing.T) {
	var c TLS
	c.AllowedCNs = []string{"a", ""}
	err := c.Validate()
	if err != nil || !slices.Equal(c.AllowedCNs, []string{"a"}) {
		t.Errorf("error %v, names %q", err, c.AllowedCNs)
	}
}
