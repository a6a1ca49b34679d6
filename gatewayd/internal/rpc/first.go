package rpc

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/store"
)

// The first revision of a gateway is the revision of a linearizable read at the gateway's start. It includes every write
// that was acknowledged before the start, although a store may still be replaying such writes. A watcher without a start
// revision does not begin below it. Client writes wait for it, so a put that follows a create request has a later revision.

// Run reads the first revision, and returns ctx's error when ctx ends. No write is proposed before that read has succeeded.
func (p *Proposals) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		result, err := p.readFirst(ctx)
		if err == nil {
			p.quorum.first.Store(result.Revision)
			close(p.quorum.confirmed)
			break
		}
		_ = clock.Sleep(ctx, cluster.RetryPause) // the loop checks ctx
	}
	<-ctx.Done()
	return ctx.Err()
}

// readFirst makes a linearizable read that no alarm and no permission check refuses, and records the read's floor for
// FirstRevision. It fails when a later term begins, because a rollback of disks may have removed the entry of its read
// index. No store would ever reach that position.
func (p *Proposals) readFirst(ctx context.Context) (store.Result, error) {
	at, term, err := p.index.Wait(ctx)
	if err != nil {
		return store.Result{}, err
	}
	floor := store.FloorAt(at, 0)
	p.quorum.firstFloor.Store(&floor)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		d := p.quorum.directory
		for changed := d.Changed(); d.View().Term <= term; changed = d.Changed() {
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
	}()
	return p.reader.Read(ctx, &storepb.ReadRequest{Kind: storepb.ReadRequest_ALARMS}, floor)
}

// awaitFirst is AwaitLeader that also waits for the first revision, all within one request timeout.
func (q *Quorum) awaitFirst(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, q.limit)
	defer cancel()
	for {
		changed := q.directory.Changed()
		err := q.AwaitLeader(ctx)
		if err != nil {
			return err
		}
		select {
		case <-q.confirmed:
			return nil
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// FirstRevision waits for the gateway's first revision, however long the stores take to replay their logs. It returns 0 if
// ctx ends, if the gateway is cut off, or if the members have elected no leader for three election timeouts.
//
// After each request timeout, it also returns 0 if the gateway has no read index, or if no store can serve that index. The
// next call then checks at once, because a stream creates its watchers one after another.
func (e *Edge) FirstRevision(ctx context.Context) int64 {
	q := e.config.Quorum
	for checked := time.Now(); q.first.Load() == 0 && ctx.Err() == nil && !q.cutOff() && !e.leaderOverdue.Load(); {
		if e.firstUnservable.Load() || time.Since(checked) >= q.limit {
			floor := q.firstFloor.Load()
			unservable := floor == nil || !e.CanServe(ctx, *floor)
			e.firstUnservable.Store(unservable && ctx.Err() == nil)
			if unservable {
				break
			}
			checked = time.Now()
		}
		_ = clock.SleepOrWake(ctx, q.election/10, q.confirmed) // the loop checks ctx
	}
	return q.first.Load()
}
