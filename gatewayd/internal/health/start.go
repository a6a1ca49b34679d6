package health

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/daemon"
)

// memberDownMax is how long the start of a separate gateway waits for a member that is down. The member's daemons may be
// starting at the same time.
const memberDownMax = 10 * time.Second

// AwaitReady returns when a linearizable read succeeds and the configured member has caught up, or with the last error when
// ctx ends. Each step of the member's store extends the start timeout, because a copy of the data can take hours.
//
// A separate gateway serves without its member. It stops waiting for a member that is down, because the service manager
// would otherwise kill a working gateway. The member's own daemons report their failure, and so does /readyz.
func (h *Checks) AwaitReady(ctx context.Context, retry time.Duration, log *slog.Logger) error {
	var progress string
	for downSince := time.Now(); ; {
		at, err := h.Read(ctx, false)
		if err != nil {
			err = fmt.Errorf("no linearizable read has succeeded yet: %w", err)
			downSince = time.Now()
		} else {
			err = h.CaughtUp(ctx, at)
			if err == nil {
				return nil
			}
			if now := h.memberProgress(ctx); now != "" {
				if now != progress {
					daemon.ExtendStart(ctx)
				}
				progress, downSince = now, time.Now()
			} else if !h.InMember && ctx.Err() == nil && time.Since(downSince) >= memberDownMax {
				log.Warn("the member of --member is down or removed; the gateway finishes its start, and fails /readyz until the member is back",
					"name", h.Configured, "err", err)
				return nil
			}
		}
		if clock.Sleep(ctx, retry) != nil {
			return err
		}
	}
}

// memberProgress returns a text that changes whenever the configured member's store advances. It returns "" if the member
// is missing, or if its consensusd or its store does not respond.
func (h *Checks) memberProgress(ctx context.Context) string {
	m := h.configuredMember()
	store, err := h.Directory.Store(m.GetId())
	if err != nil || !m.Reachable {
		return ""
	}
	ctx, cancel := h.Edge.Limit(ctx)
	defer cancel()
	s, err := store.GetStatus(ctx, &storepb.GetStatusRequest{WithoutDiskBytes: true})
	if err != nil {
		return ""
	}
	return fmt.Sprint(s.Applied.GetIndex(), s.Transfer, s.Activity)
}
