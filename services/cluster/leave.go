package cluster

import (
	"context"

	"github.com/quartet-kv/quartet/services/lib/errs"
)

// AtLeader returns the context for a call at the member that leads. It ends, with
// errs.ErrNotLeader as its cause, when that one cannot be reached and another one leads or relays. Cancel,
// or the end of ctx, releases its goroutine.
func (d *Directory) AtLeader(ctx context.Context, member uint64) (context.Context, context.CancelFunc) {
	return d.until(ctx, errs.ErrNotLeader, func(_, now View) bool {
		m, known := now.Member(member)
		return known && !m.Reachable && now.Via() != 0
	})
}

// AtStore is the same for a call at a member's store. The context ends, with errs.ErrNotReady,
// when that store is ejected or the one of back is taken back; a back of 0 is none.
func (d *Directory) AtStore(ctx context.Context, member, back uint64) (context.Context, context.CancelFunc) {
	return d.until(ctx, errs.ErrNotReady, func(before, now View) bool {
		return now.StoreEjected(member) || before.StoreEjected(back) && !now.StoreEjected(back)
	})
}

// WhileMember returns a context that ends with ctx, or when the local member has an ID other than member.
func (d *Directory) WhileMember(ctx context.Context, member uint64) context.Context {
	ctx, _ = d.until(ctx, errs.ErrNotReady, func(_, now View) bool { return now.Local != 0 && now.Local != member })
	return ctx
}

func (d *Directory) until(ctx context.Context, cause error, over func(before, now View) bool) (context.Context, context.CancelFunc) {
	ctx, leave := context.WithCancelCause(ctx)
	now := d.now.Load()
	go func() {
		for before := now; !over(before.view, now.view); before, now = now, d.now.Load() {
			select {
			case <-now.changed:
			case <-ctx.Done():
				return
			}
		}
		leave(cause)
	}()
	return ctx, func() { leave(nil) }
}
