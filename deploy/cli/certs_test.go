package cli

import (
	"crypto/tls"
	"io"
	"path/filepath"
	"testing"
)

func TestCertsKeepTheirHostsUnlessOthersAreGiven(t *testing.T) {
	dir := t.TempDir()
	for _, step := range []struct{ flag, valid, invalid string }{
		{"--hosts=db1,192.0.2.1", "db1", "localhost"},
		{"--users=shop", "db1", "localhost"},
		{"--users=root", "192.0.2.1", "127.0.0.1"},
		{"--hosts=db2", "db2", "db1"},
	} {
		root := command()
		root.SetOut(io.Discard)
		root.SetArgs([]string{"certs", "--dir", dir, step.flag})
		err := root.Execute()
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"server", "peer"} {
			pair, err := tls.LoadX509KeyPair(filepath.Join(dir, name+".crt"), filepath.Join(dir, name+".key"))
			if err != nil {
				t.Fatal(err)
			}
			if pair.Leaf.VerifyHostname(step.valid) != nil || pair.Leaf.VerifyHostname(step.invalid) == nil {
				t.Errorf("after %s, %s is valid for %v and %v", step.flag, name, pair.Leaf.DNSNames, pair.Leaf.IPAddresses)
			}
		}
	}
}
