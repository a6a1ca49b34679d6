package stored_test

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

func TestExciseAndRewindLoseNothing(t *testing.T) {
	for text, obsolete := range map[string]bool{"50 50 50 ": true, "CURRENT": false} {
		t.Run(text, func(t *testing.T) {
			t.Parallel()
			c, cfg, witness := stoppedStore(t, stored.EnginePebble)
			d := &datadir.Dir{DataDir: cfg.DataDir, Engine: cfg.Engine, Log: slog.New(slog.DiscardHandler)}
			s := storetest.OpenSession(t, c.ctx, c.log, witness.client, &logpb.SessionOpen{Nonce: []byte("later"), Owner: "gateway"})
			s.Put("later", "CURRENT"+rowstoretest.Noise(7000))
			r := c.start("store", cfg)
			c.revision(r.client)
			r.stop()
			flipText(t, d.StorePath(), text)
			must(t, d.Fence(datadir.FenceNote{Reason: "test"}))
			before := segmentFiles(t, d.StorePath())

			found, err := d.Survey(datadir.Quietly)
			if err != nil || found.Obsolete != obsolete {
				t.Fatalf("Survey returned %+v, %v", found, err)
			}
			repair, needed := d.Excise, found.Position
			if !obsolete {
				repair, needed = d.Rewind, found.Resume
			}
			_, err = repair(func(string, int64, int64) error { // fails once the repair has begun to write
				if _, err := os.Stat(d.StorePath() + ".filling"); err == nil || d.RefuseFenced() == nil {
					return syscall.ENOSPC
				}
				return nil
			})
			if sameSegments(t, d.StorePath(), before); !errors.Is(err, syscall.ENOSPC) {
				t.Fatalf("on a full disk, the repair returned %v", err)
			}
			if d.RefuseFenced() == nil {
				t.Fatal("a failed repair has ended the fencing")
			}

			rows, err := repair(datadir.Quietly)
			must(t, err)
			must(t, errors.Join(rows.Scrub(func(int) error { return nil }), rows.Close()))
			c.log.Truncate(uint64(needed.Log.Index))
			r = c.start("store", cfg)
			c.revision(r.client)
			c.sameHash(witness.client, r.client)
			if kept, _ := filepath.Glob(d.StorePath() + ".kept-*"); !obsolete {
				sameSegments(t, kept[0], before)
			}
		})
	}
}
