package transport

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/services/lib/inproc"
)

func TestPeerThatCannotDialIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		listens  []string
		warnings int
	}{
		"both ports are open":      {[]string{"m1", "m2"}, 0},
		"the local port is closed": {[]string{"m2"}, 1},
		"the peer is down":         {[]string{"m1"}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := inproc.NewFabric()
				all := map[string]*Transport{"m1": newTransport(1, f), "m2": newTransport(2, f)}
				var log strings.Builder
				all["m1"].log = slog.New(slog.NewTextHandler(&log, nil))
				for _, addr := range c.listens {
					server := f.Server(addr)
					peerpb.RegisterPeerServer(server, all[addr].Server())
					defer server.Stop()
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				var running sync.WaitGroup
				for _, transport := range all {
					box := newInbox()
					box.batches = make(chan received, 100)
					transport.Bind(box)
					running.Go(func() { _ = transport.Run(ctx) })
				}
				running.Wait()
				synctest.Wait() // timers and the handlers of streams write to the log too
				if got := strings.Count(log.String(), "local-peer-urls=m1"); got != c.warnings {
					t.Errorf("got %d warnings, want %d:\n%s", got, c.warnings, &log)
				}
			})
		})
	}
}
