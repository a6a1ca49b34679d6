package server

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// create opens a stream with one watcher, and waits for the first response.
func (c *client) create(key []byte) error {
	next, err := c.watch(&pb.WatchCreateRequest{Key: key})
	if err == nil {
		_, err = next()
	}
	return err
}

// fillWithStreams takes the memory that streams are guaranteed, and lets the process need all but a little of its budget.
func (g *budgeted) fillWithStreams() {
	c := g.client()
	for range 22 {
		g.must(c.create([]byte("k")))
	}
	g.other.Store(budgetBytes/8*7 - g.budget.Usage().Held)
}

// counted returns the sum of the series of a counter that have all of the given values of labels.
func (g *budgeted) counted(name string, values ...string) (sum int64) {
	families, err := g.metrics.Gather()
	g.must(err)
	for _, family := range families {
		for _, series := range family.Metric {
			matches := 0
			for _, label := range series.Label {
				for _, value := range values {
					if label.GetValue() == value {
						matches++
					}
				}
			}
			if family.GetName() == name && matches == len(values) {
				sum += int64(series.Counter.GetValue())
			}
		}
	}
	return sum
}

func TestStreamOutwaitsAPassingShortage(t *testing.T) {
	onEachPath(t, func(t *testing.T, g *budgeted) {
		g.fillWithStreams()
		time.AfterFunc(2*time.Second, func() { g.other.Store(0) })
		began := time.Now()
		g.must(g.client().create([]byte("k")))
		if time.Since(began) < 2*time.Second || g.budget.Usage().Refusals > 0 {
			t.Errorf("the stream has waited %v, with %d refusals", time.Since(began), g.budget.Usage().Refusals)
		}
	})
}

func TestRefusedStreamIsDelayedRetriableAndCounted(t *testing.T) {
	onEachPath(t, func(t *testing.T, g *budgeted) {
		g.fillWithStreams()
		began := time.Now()
		err := g.client().create([]byte("k"))
		if status.Code(err) != codes.Unavailable || time.Since(began) < 3*time.Second {
			t.Errorf("the stream has ended after %v with %v", time.Since(began), err)
		}
		started, refused := g.counted("grpc_server_started_total", "Watch"), g.counted("grpc_server_handled_total", "bidi_stream", "Unavailable")
		if started != 23 || refused != 1 || len(g.budget.Findings()) != 1 {
			t.Errorf("%d streams have started, %d were refused, and the findings are %v", started, refused, g.budget.Findings())
		}
	})
}

// clientv3 does not create a canceled watcher again, but resumes a stream.
func TestWatcherWithoutRoomWaitsAndThenEndsItsStream(t *testing.T) {
	onGRPC(t, func(t *testing.T, g *budgeted) {
		stream := g.client().watchStream()
		create := func() error {
			g.must(stream.Send(createRequest(string(randomValue(5<<10)), 0)))
			response, err := stream.Recv()
			if response.GetCanceled() {
				t.Errorf("the watcher was canceled: %s", response.CancelReason)
			}
			return err
		}
		g.must(create())
		g.fillWithStreams()
		time.AfterFunc(2*time.Second, func() { g.other.Add(-6 << 10) })
		g.must(create())
		err := create()
		synctest.Wait()
		refused := g.counted("grpc_server_handled_total", "bidi_stream", "Unavailable")
		if status.Code(err) != codes.Unavailable || refused != 1 {
			t.Errorf("the stream has ended with %v, and %d refusals are counted", err, refused)
		}
	})
}

// The end of a stream would interrupt all its watchers for as long as the shortage lasts.
func TestEstablishedStreamGetsAnotherWatcher(t *testing.T) {
	onGRPC(t, func(t *testing.T, g *budgeted) {
		stream := g.client().watchStream()
		for range 2 {
			g.must(stream.Send(createRequest(string(randomValue(5<<10)), 0)))
			_, err := stream.Recv()
			g.must(err)
			g.other.Store(0)
			g.fillWithStreams()
			time.Sleep(time.Minute)
		}
	})
}

// A proxy's connection stays open while nobody needs the memory of its stalled stream.
func TestRefusalsCloseNoConnectionThatIsInUse(t *testing.T) {
	onGRPC(t, func(t *testing.T, g *budgeted) {
		proxy := g.client()
		readUpTo := proxy.follow(1)
		g.write(1, mib/2)
		synctest.Wait()
		g.fillWithStreams()
		var l load
		for range 60 {
			l.start(1, func() error { return proxy.create([]byte("k")) })
			g.must(proxy.put("now", nil))
			time.Sleep(300 * time.Millisecond)
		}
		l.Wait()
		g.must(readUpTo(1))
	})
}

// Compressed requests arrive long before their turns. If each were decompressed only to be refused, the garbage would outrun
// the collector.
func TestCompressedRequestsAreRefusedBeforeTheyAreDecompressed(t *testing.T) {
	onPaths(t, map[string]path{"gzip": {gzip: true}}, func(t *testing.T, g *budgeted) {
		const valueBytes = mib / 2
		var l load
		for range 60 {
			c := g.client()
			l.start(1, func() error { return c.put("k", make([]byte, valueBytes)) })
		}
		g.checkLimit()
		g.must(g.client().put("now", randomValue(8<<10))) // a lone call
		close(g.release)
		l.Wait()
		decompressed := g.traffic.Received.Load() / valueBytes
		if l.refused.Load() == 0 || l.failed.Load() > 0 || decompressed > l.succeeded.Load()+1 {
			t.Errorf("%d requests were decompressed, %d served and %d refused", decompressed, l.succeeded.Load(), l.refused.Load())
		}
	})
}
