package stored

import (
	"testing"

	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
)

func TestAuthStaysEnabledWhileARepairReplaysOlderEntries(t *testing.T) {
	var s Stored
	s.failedAuth.Store(&auth.State{Version: 5, Enabled: true})
	if !s.AuthEnabled() {
		t.Error("auth is disabled without an instance")
	}
	in := &instance{state: &mvcc.State{}}
	s.current.Store(in)
	for version, want := range map[uint64]bool{4: true, 6: false} {
		in.state.SetAuth(&auth.State{Version: version})
		if s.AuthEnabled() != want {
			t.Errorf("at version %d, enabled is not %t", version, want)
		}
	}
}
