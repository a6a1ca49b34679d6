package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	holders   = 3
	leasedTTL = 3 // seconds
)

// holding is clients that hold leases and look whether they last.
type holding struct {
	clients sync.WaitGroup
	pause   func(context.Context) error

	mu       sync.Mutex
	ended    int
	findings []string
}

// startLeases lets each client hold one lease after another until ctx ends.
func (w *Workload) startLeases(ctx context.Context, all []*clientv3.Client) {
	w.holding = &holding{pause: w.pause}
	for id, cl := range all {
		w.holding.clients.Go(func() {
			r := rand.New(rand.NewPCG(w.config.Seed, uint64(clients+id)))
			for n := 0; w.pause(ctx) == nil; n++ { // a full store refuses at once
				w.holding.hold(ctx, cl, r, fmt.Sprintf("%sleased/%d/%d", w.prefix(), id, n))
			}
		})
	}
}

// hold grants a lease, renews it some times, and waits for its end.
func (h *holding) hold(ctx context.Context, cl *clientv3.Client, r *rand.Rand, key string) {
	lasts := time.Now() // at least
	lease, err := cl.Grant(ctx, leasedTTL)
	if err != nil {
		return
	}
	lasts = lasts.Add(time.Duration(lease.TTL) * time.Second)
	if _, err := cl.Put(ctx, key, "held", clientv3.WithLease(lease.ID)); err != nil {
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			h.gone(key, lasts)
		}
		return
	}
	for range r.IntN(4) {
		if clock.Sleep(ctx, time.Duration(r.IntN(leasedTTL*1000))*time.Millisecond) != nil {
			return
		}
		asked := time.Now()
		renewed, err := cl.KeepAliveOnce(ctx, lease.ID)
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			h.gone(key, lasts)
			return
		}
		if err == nil {
			lasts = asked.Add(time.Duration(renewed.TTL) * time.Second)
		}
	}
	for h.pause(ctx) == nil {
		if resp, err := cl.Get(ctx, key); err == nil && len(resp.Kvs) == 0 {
			h.gone(key, lasts)
			return
		}
	}
}

// gone notes that a lease is over, which it was not to be before lasts.
func (h *holding) gone(key string, lasts time.Time) {
	early := time.Until(lasts)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ended++
	if early > 0 {
		h.findings = append(h.findings, fmt.Sprintf("the lease of %s ended %v before the time that its client was told", key, early))
	}
}
