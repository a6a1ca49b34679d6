package lease_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/lease"
)

func TestCanceledKeepAliveFails(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	server, m := guarded(t, func(int64, bool) bool {
		cancel()
		return true
	})
	server.Renewer = lease.NewRenewer(m, time.Minute, slog.New(slog.DiscardHandler)) // it does not run
	err := server.LeaseKeepAlive(&keepAlives{ctx: ctx, ids: []int64{1}})
	if err == nil {
		t.Error("the stream has ended without an error")
	}
}
