package watch_test

import (
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// countingClock counts the tickers that were started.
type countingClock struct {
	clock.Clock
	tickers atomic.Int64
}

func (c *countingClock) Ticker(d time.Duration) clock.Ticker {
	c.tickers.Add(1)
	return c.Clock.Ticker(d)
}

func TestTickerStartsWithTheFirstProgressWatcher(t *testing.T) {
	var counted countingClock
	w := newWorld(t, func(_ *watch.Config, d *watch.Deps) { counted.Clock, d.Clock = d.Clock, &counted })
	w.publish()
	stream, err := pb.NewWatchClient(w.conn).Watch(w.ctx)
	must(err)
	for want, notify := range []bool{false, true} {
		create := &pb.WatchCreateRequest{Key: []byte("k"), ProgressNotify: notify}
		must(stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
		_, err := stream.Recv()
		must(err)
		w.publish() // returns after the hub has finished the request
		if got := counted.tickers.Load(); got != int64(want) {
			t.Fatalf("%d tickers after a watcher with progress_notify=%v, want %d", got, notify, want)
		}
	}
}
