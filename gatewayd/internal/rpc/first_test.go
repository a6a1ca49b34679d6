package rpc_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// rolledBack is a cluster that loses the entry of its read index of term 1 before any store has served that position.
type rolledBack struct{ *directory }

func (c rolledBack) Wait(context.Context) (logid.ID, logid.Term, error) {
	term := c.View().Term
	return logid.ID{Epoch: 1, Index: 10, Term: term}, term, nil
}

func (c rolledBack) Read(ctx context.Context, _ *storepb.ReadRequest, floor store.Floor) (store.Result, error) {
	if floor.Term == 1 {
		<-ctx.Done()
		return store.Result{}, ctx.Err()
	}
	return store.Result{ReadResult: &storepb.ReadResult{Revision: 5}}, nil
}

func TestFirstRevisionIsReadAfterARollback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		c := rolledBack{newDirectory(1, 1)}
		quorum := rpc.NewQuorum(c, time.Second, 7*time.Second)
		edge := rpc.New(rpc.Config{Directory: c, Quorum: quorum, Metrics: rpc.NewMetrics(nil, false)})
		go func() { _ = rpc.NewProposals(nil, quorum, c, c).Run(ctx) }()
		synctest.Wait()
		c.set(1, 2)
		got := edge.FirstRevision(ctx)
		if got != 5 {
			t.Errorf("the first revision is %d, want 5", got)
		}
	})
}

func TestFirstRevisionWaitsOnlyWhileAStoreCanServeIt(t *testing.T) {
	const requestTimeout = 7 * time.Second
	const replay = time.Minute
	synctest.Test(t, func(t *testing.T) {
		c := rolledBack{newDirectory(1, 1)}
		quorum := rpc.NewQuorum(c, time.Second, requestTimeout)
		edge := rpc.New(rpc.Config{Directory: c, Quorum: quorum, RequestTimeout: requestTimeout, Metrics: rpc.NewMetrics(nil, false)})
		go func() { _ = rpc.NewProposals(nil, quorum, c, c).Run(t.Context()) }()
		expect := func(reaches bool, revision int64, wait time.Duration) {
			t.Helper()
			edge.StoreReaches = func(_ context.Context, floor store.Floor) bool { return reaches && floor.Index == 10 }
			ctx, cancel := context.WithTimeout(t.Context(), 2*replay)
			defer cancel()
			began := time.Now()
			got := edge.FirstRevision(ctx)
			if got != revision || time.Since(began).Truncate(time.Second) != wait {
				t.Errorf("got revision %d after %v, want %d after %v", got, time.Since(began), revision, wait)
			}
		}
		expect(false, 0, requestTimeout)
		expect(false, 0, 0)
		time.AfterFunc(replay, func() { c.set(1, 2) })
		expect(true, 5, replay)
	})
}
