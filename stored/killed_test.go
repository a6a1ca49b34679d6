package stored_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/inproc"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/offline"
)

func TestKillIsRememberedUntilTheStoreHasCaughtUp(t *testing.T) {
	c, cfg, _ := stoppedStore(t, stored.EngineBadger)
	runWithoutLog := func() {
		s, err := stored.New(cfg, stored.Deps{Dialer: inproc.NewFabric()})
		must(t, err)
		closeUnrun(s)
	}
	runWithoutLog()
	if offline.Killed(cfg.DataDir, discard) {
		t.Error("a store that has stopped cleanly counts as killed")
	}
	must(t, os.WriteFile(filepath.Join(cfg.DataDir, cfg.Engine, "RUNNING"), nil, 0o600))
	runWithoutLog()
	if !offline.Killed(cfg.DataDir, discard) {
		t.Error("a start without the Raft log has made the store forget the kill")
	}
	r := c.start("restarted", cfg)
	c.write(r.client)
	c.revision(r.client)
	r.stop()
	if offline.Killed(cfg.DataDir, discard) {
		t.Error("a store that has caught up and stopped cleanly still counts as killed")
	}
}
