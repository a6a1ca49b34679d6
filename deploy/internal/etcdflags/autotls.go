package etcdflags

import (
	"fmt"
	"path/filepath"

	"github.com/quartet-kv/quartet/services/lib/certs"
)

// DiscardIncompleteCertificates removes the files of --auto-tls and --peer-auto-tls if a crash interrupted their
// creation. etcd's generator would reuse such files, and every start would fail.
func (c *Config) DiscardIncompleteCertificates() error {
	for flag, name := range map[string]string{"auto-tls": "client", "peer-auto-tls": "peer"} {
		if !c.on(flag) {
			continue
		}
		dir := filepath.Join(c.DataDir, "fixtures", name)
		if err := certs.DiscardIncomplete(filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")); err != nil {
			return fmt.Errorf("--%s: %w", flag, err)
		}
	}
	return nil
}
