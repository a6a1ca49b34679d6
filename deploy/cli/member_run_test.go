package cli

import (
	"log/slog"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/daemon"
)

// TestMain makes the first call of SetDefaultLog, which must precede any use of gRPC. Some tests run servers in
// this process after other tests have used gRPC.
func TestMain(m *testing.M) {
	daemon.SetDefaultLog(slog.Default())
	m.Run()
}
