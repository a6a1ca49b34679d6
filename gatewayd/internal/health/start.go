package health

import (
	"context"
	"fmt"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/daemon"
)

// AwaitReady returns when a linearizable read succeeds and the configured member has caught up, or with the last error when
// ctx ends. It extends the start timeout whenever the member's store advances, because a copy of the data can take hours.
// If the member is down, removed or stalled, the start can time out.
func (h *Checks) AwaitReady(ctx context.Context, retry time.Duration) error {
	for progress := ""; ; {
		read, err := h.Read(ctx, false)
		if err != nil {
			err = fmt.Errorf("no linearizable read has succeeded yet: %w", err)
		} else {
			err = h.CaughtUp(ctx, read)
			if err == nil {
				return nil
			}
			if now := h.memberProgress(ctx); now != "" && now != progress {
				progress = now
				daemon.ExtendStart(ctx)
			}
		}
		if clock.Sleep(ctx, retry) != nil {
			return err
		}
	}
}

// memberProgress returns a text that changes whenever the configured member's store advances. It returns "" if the member
// is missing, or if its consensusd or its store does not respond. A store without its consensusd can follow the other
// members, but never makes the member ready.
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
