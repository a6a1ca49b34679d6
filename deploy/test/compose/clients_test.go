package compose

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

// The clients that an upgrade must not disturb.
const (
	putTimeout   = 5 * time.Second
	putSlow      = time.Second // such puts are logged
	leaseSeconds = 10
	writerCount  = 4
	// These delays limit the rate of the writers. Unlike a pause between puts, they leave a put in flight whenever a
	// connection is cut. With the shorter one, a daemon that stops also holds puts more often.
	sendDelay     = 25 * time.Millisecond
	busySendDelay = 5 * time.Millisecond
)

// distantConn delays each write.
type distantConn struct {
	net.Conn
	delay time.Duration
}

func (d distantConn) Write(b []byte) (int, error) {
	time.Sleep(d.delay)
	return d.Conn.Write(b)
}

func (c *composed) dialDistant(ctx context.Context, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return distantConn{conn, c.sendDelay}, nil
}

// startClients writes, watches and holds a lease. The result stops the clients. A failed put, a lost lease and a missed
// event fail the test. Nothing else may write to the cluster meanwhile.
func (c *composed) startClients(config clientv3.Config) (finish func()) {
	config.Logger = zap.NewNop()
	config.DialTimeout = writeWithin
	config.DialOptions = []grpc.DialOption{grpc.WithContextDialer(c.dialDistant)}
	cl, err := clientv3.New(config)
	c.must(err)
	ctx, cancel := context.WithCancel(c.ctx)
	writing, stopWriting := context.WithCancel(ctx)
	var writers, streams sync.WaitGroup
	stop := func() {
		stopWriting()
		writers.Wait()
		cancel()
		streams.Wait()
		cl.Close()
	}
	c.t.Cleanup(stop)

	lease, err := cl.Grant(ctx, leaseSeconds)
	c.must(err)
	renewals, err := cl.KeepAlive(ctx, lease.ID)
	c.must(err)
	streams.Go(func() {
		for range renewals {
		}
		if ctx.Err() == nil {
			c.t.Error("the client has lost its lease")
		}
	})
	first, err := cl.Put(ctx, "load", "")
	c.must(err)
	var watched atomic.Int64
	watched.Store(first.Header.Revision)
	streams.Go(func() { c.watchEachRevision(ctx, cl, &watched) })
	longest := make([]time.Duration, writerCount)
	for i := range longest {
		writers.Go(func() { longest[i] = c.putUntil(writing, cl) })
	}
	return func() {
		defer stop()
		stopWriting()
		writers.Wait()
		last, err := cl.Put(ctx, "load", "")
		c.must(err)
		c.t.Logf("the longest of %d puts took %v", last.Header.Revision-first.Header.Revision, slices.Max(longest))
		c.eventually(fmt.Sprint("the watcher reaches revision ", last.Header.Revision), func() bool { return watched.Load() == last.Header.Revision })
		_, err = cl.KeepAliveOnce(ctx, lease.ID)
		c.must(err)
	}
}

// putUntil returns the duration of the longest put. The end of ctx does not cancel a put.
func (c *composed) putUntil(ctx context.Context, cl *clientv3.Client) (longest time.Duration) {
	for ctx.Err() == nil {
		began := time.Now()
		limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), putTimeout)
		_, err := cl.Put(limited, "load", "")
		cancel()
		longest = max(longest, time.Since(began))
		if err != nil {
			c.t.Errorf("the put of %s failed: %v", began.Format(time.StampMilli), err)
			break
		}
		if time.Since(began) > putSlow {
			c.t.Logf("the put of %s took %v", began.Format(time.StampMilli), time.Since(began))
		}
	}
	return longest
}

func (c *composed) watchEachRevision(ctx context.Context, cl *clientv3.Client, watched *atomic.Int64) {
	for response := range cl.Watch(ctx, "load", clientv3.WithRev(watched.Load()+1)) {
		if response.Err() != nil && ctx.Err() == nil {
			c.t.Errorf("the watch failed: %v", response.Err())
		}
		for _, event := range response.Events {
			previous := watched.Swap(event.Kv.ModRevision)
			if event.Kv.ModRevision != previous+1 {
				c.t.Errorf("the watcher got revision %d after %d", event.Kv.ModRevision, previous)
			}
		}
	}
}

func (c *composed) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}
