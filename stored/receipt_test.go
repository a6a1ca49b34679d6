package stored_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/offline"
)

// The member does not vote until it has the receipt, so the rebuild of an index must not delay it.
func TestStoreReportsItsReceiptBeforeItIsOpen(t *testing.T) {
	c, cfg, _ := stoppedStore(t, stored.EngineBadger)
	at, err := offline.Position(cfg.DataDir, discard)
	must(t, err)
	must(t, os.RemoveAll(filepath.Join(cfg.DataDir, cfg.Engine, "index")))
	s, err := stored.New(cfg, stored.Deps{Dialer: c.fabric})
	must(t, err)
	conn, stop := inprocServer(t, s)
	defer stop()
	defer closeUnrun(s)
	status, err := storepb.NewStoreClient(conn).GetStatus(c.ctx, &storepb.GetStatusRequest{})
	if err != nil || status.Applied.GetIndex() != 0 {
		t.Fatalf("the store is open already: %v, %v", status, err)
	}
	r, err := storepb.NewReceiptsClient(conn).Get(c.ctx, &storepb.GetReceiptRequest{})
	if err != nil || r.Index == 0 || r.Index != at.After.Index {
		t.Errorf("the receipt is %v, %v; the store is at %v", r, err, at.After)
	}
}

// closeUnrun closes the files of a store that has not run.
func closeUnrun(s *stored.Stored) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = s.Run(ctx)
}
