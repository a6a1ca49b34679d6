package acceptance

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestLeaseStorm lets many leases, each with a key, end within a second: none
// early, none left, and writes go on. How late they are and what writes cost
// meanwhile is logged.
func TestLeaseStorm(t *testing.T) {
	tier.Slow.Require(t)
	onEach(t, func(t *testing.T, tg *target) {
		n := 500
		if tier.Large.Selected() {
			n = 100_000
		}
		s := &storm{t: t, cl: tg.client, prefix: fmt.Sprintf("storm-%d/", time.Now().UnixNano()), leases: make(map[string]*stormLease)}
		ctx, cancel := context.WithTimeout(t.Context(), testWithin+time.Duration(n)*10*time.Millisecond)
		defer cancel()
		end := time.Now().Add(5*time.Second + time.Duration(n)*time.Millisecond/3)
		ended := s.watch(ctx, n)
		s.grant(ctx, n, end)
		time.Sleep(time.Until(end.Add(-2 * time.Second))) // what is measured is a time of rest
		rest := s.puts(ctx, time.After(2*time.Second))
		meanwhile := s.puts(ctx, ended)
		if ctx.Err() != nil {
			t.Fatalf("%d of %d leases are still there", len(s.leases), n)
		}
		slices.Sort(s.late)
		t.Logf("%d leases: late p50 %v, p99 %v, most %v; puts p50 %v p99 %v, meanwhile p50 %v p99 %v", n,
			quantile(s.late, 0.5), quantile(s.late, 0.99), s.late[len(s.late)-1],
			quantile(rest, 0.5), quantile(rest, 0.99), quantile(meanwhile, 0.5), quantile(meanwhile, 0.99))
	})
}

// storm is leases that end together.
type storm struct {
	t      *testing.T
	cl     *clientv3.Client
	prefix string

	mu     sync.Mutex
	leases map[string]*stormLease // by key
	late   []time.Duration
}

// stormLease: it was granted between asked and told, for ttl.
type stormLease struct {
	asked, told time.Time
	ttl         time.Duration
}

// stormTTLMin leaves time for the put of a lease that a slow machine grants late.
const stormTTLMin = 5 * time.Second

// grant creates n leases with one key each. They expire within the second after end, unless they are granted too late.
func (s *storm) grant(ctx context.Context, n int, end time.Time) {
	const workers = 512
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			for i := w; i < n; i += workers {
				l := &stormLease{asked: time.Now()}
				l.ttl = max(time.Until(end).Truncate(time.Second)+time.Second, stormTTLMin)
				granted, err := s.cl.Grant(ctx, int64(l.ttl/time.Second))
				if err != nil {
					s.t.Errorf("grant: %v", err)
					return
				}
				l.told, l.ttl = time.Now(), time.Duration(granted.TTL)*time.Second
				key := fmt.Sprintf("%s%07d", s.prefix, i)
				s.mu.Lock()
				s.leases[key] = l
				s.mu.Unlock()
				if _, err := s.cl.Put(ctx, key, "", clientv3.WithLease(granted.ID)); err != nil {
					s.t.Errorf("put: %v", err)
					return
				}
			}
		})
	}
	wg.Wait()
	if s.t.Failed() {
		s.t.FailNow()
	}
	if late := time.Since(end); late > -2*time.Second {
		s.t.Logf("granting took until %v after the first were due", late)
	}
}

// watch returns what is closed when the keys of n leases are gone.
func (s *storm) watch(ctx context.Context, n int) <-chan time.Time {
	ended := make(chan time.Time)
	events := s.cl.Watch(clientv3.WithRequireLeader(ctx), s.prefix, clientv3.WithPrefix(), clientv3.WithFilterPut())
	go func() {
		defer close(ended)
		for gone := 0; gone < n; {
			resp, ok := <-events
			if !ok || resp.Err() != nil {
				s.t.Errorf("watch ended: %v", resp.Err())
				return
			}
			gone += len(resp.Events)
			s.gone(resp.Events)
		}
	}()
	return ended
}

func (s *storm) gone(events []*clientv3.Event) {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range events {
		l := s.leases[string(e.Kv.Key)]
		if now.Before(l.asked.Add(l.ttl)) {
			s.t.Errorf("%s is gone %v early", e.Kv.Key, l.asked.Add(l.ttl).Sub(now))
		}
		s.late = append(s.late, now.Sub(l.told.Add(l.ttl)))
		delete(s.leases, string(e.Kv.Key))
	}
}

// puts writes with a few clients until told, and returns sorted latencies.
func (s *storm) puts(ctx context.Context, until <-chan time.Time) (all []time.Duration) {
	done := make(chan struct{})
	var wg sync.WaitGroup
	var mu sync.Mutex
	for w := range 4 {
		wg.Go(func() {
			for {
				select {
				case <-done:
					return
				case <-ctx.Done():
					return
				case <-time.After(20 * time.Millisecond):
				}
				began := time.Now()
				if _, err := s.cl.Put(ctx, fmt.Sprintf("beside-%s%d", s.prefix, w), "x"); err != nil && ctx.Err() == nil {
					s.t.Errorf("put beside the storm: %v", err)
					return
				}
				mu.Lock()
				all = append(all, time.Since(began))
				mu.Unlock()
			}
		})
	}
	select {
	case <-until:
	case <-ctx.Done():
	}
	close(done)
	wg.Wait()
	slices.Sort(all)
	return all
}

func quantile(sorted []time.Duration, q float64) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[int(q*float64(len(sorted)-1))]
}

// TestLeasesEndUnderAFloodOfWrites: writers keep the cluster as busy as they can until one
// lease is revoked and another has expired.
func TestLeasesEndUnderAFloodOfWrites(t *testing.T) {
	onFresh(t, harness.Options{Members: 1}, func(t *testing.T, tg *target) {
		const writers, lateMax = 2000, 5 * time.Second
		ctx, stop := context.WithCancel(testContext(t))
		var flood sync.WaitGroup
		defer flood.Wait()
		defer stop()
		gone := tg.client.Watch(ctx, "leased/", clientv3.WithPrefix(), clientv3.WithFilterPut())
		var last clientv3.LeaseID
		for _, ttl := range []int64{2, 600} {
			lease, err := tg.client.Grant(ctx, ttl)
			if err == nil {
				last = lease.ID
				_, err = tg.client.Put(ctx, fmt.Sprint("leased/", ttl), "", clientv3.WithLease(last))
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		due := time.Now().Add(2 * time.Second)
		for w := range writers {
			flood.Go(func() {
				for ctx.Err() == nil {
					_, _ = tg.client.Put(ctx, fmt.Sprint("flood/", w), "x") // the revision below counts them
				}
			})
		}
		expired := <-gone
		_, err := tg.client.Revoke(ctx, last)
		revoked := <-gone
		late := time.Since(due)
		if err != nil || len(expired.Events) != 1 || len(revoked.Events) != 1 || late > lateMax {
			t.Fatalf("after %v: %v, %v, %v", late, expired.Events, revoked.Events, err)
		}
		t.Logf("both are gone %v after the first was due, at revision %d", late, revoked.Header.Revision)
		if revoked.Header.Revision < writers {
			t.Error("there was no flood")
		}
	}, harness.Compact)
}
