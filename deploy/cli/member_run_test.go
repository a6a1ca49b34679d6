package cli

import (
	"log/slog"
	"runtime/debug"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/daemon"
)

// TestMain makes the first call of SetDefaultLog, which must precede any use of gRPC. Some tests run servers in
// this process after other tests have used gRPC.
func TestMain(m *testing.M) {
	daemon.SetDefaultLog(slog.Default())
	debug.SetGCPercent(300) // each test builds many trees of commands, which become garbage at once
	m.Run()
}

// skipIfShort keeps a test that takes much CPU time out of "make test".
func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("takes much CPU time")
	}
}
