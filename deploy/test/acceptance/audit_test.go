package acceptance

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

func TestUpWritesAnAuditLog(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "audit.log")
	onFresh(t, harness.Options{Members: 1, Args: []string{"--audit-log-file=" + path}}, func(t *testing.T, tg *target) {
		key := "audited-in-" + string(tg.Kind())
		_, err := tg.client.Put(patientContext(t), key, "1")
		if err != nil {
			t.Fatal(err)
		}
		for ctx := patientContext(t); ; { // a slow disk may delay the line beyond the response
			log, _ := os.ReadFile(path)
			if strings.Contains(string(log), key) {
				return
			}
			if clock.Sleep(ctx, 20*time.Millisecond) != nil {
				t.Fatalf("the log lacks %s:\n%s", key, log)
			}
		}
	}, harness.Up, harness.Split)
}
