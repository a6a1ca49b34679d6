package embedded_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/embedded"
)

func TestInitialKeysAreLoadedOnce(t *testing.T) {
	t.Parallel()
	keys := int64(1 << 16) // the limit
	if testing.Short() {
		keys = 200 // more than one request may put
	}
	config := embedded.Config{Members: 3, DataDir: filepath.Join(t.TempDir(), "data"), InitialKeys: filepath.Join(t.TempDir(), "keys.yaml")}
	must(t, os.WriteFile(config.InitialKeys, []byte("a: [1]"), 0o600))
	_, err := embedded.Start(t.Context(), config)
	if _, absent := os.Stat(config.DataDir); err == nil || absent == nil {
		t.Fatalf("a bad file: got %v, and for the directory %v", err, absent)
	}
	var text strings.Builder
	for i := range keys {
		fmt.Fprintf(&text, "%d: v\n", i)
	}
	for _, start := range []struct {
		file string
		want int64
	}{{text.String(), keys}, {"0: v", 0}} {
		must(t, os.WriteFile(config.InitialKeys, []byte(start.file), 0o600))
		c, err := embedded.Start(t.Context(), config)
		must(t, err)
		t.Cleanup(func() { _ = c.Close() })
		resp := do(t, c, 0, clientv3.OpGet("", clientv3.WithPrefix(), clientv3.WithCountOnly())).Get()
		if resp.Count != start.want || start.want > 0 && resp.Header.Revision != 2 {
			t.Fatalf("got %d keys at revision %d, want %d", resp.Count, resp.Header.Revision, start.want)
		}
		do(t, c, 0, clientv3.OpDelete("", clientv3.WithPrefix()))
		must(t, os.Remove(config.InitialKeys))
		must(t, c.Restart(0))
		must(t, c.Close())
	}
}
