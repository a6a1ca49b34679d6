package daemons

import (
	"bytes"
	"context"
	"os"
	"runtime"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd"
)

// TestTenThousandWatchStreams: one client's streams are all served, in bounded memory,
// which is released when they end.
func TestTenThousandWatchStreams(t *testing.T) {
	skipIfShort(t)
	const (
		connections, streamsEach = 10, 1000
		// streamBytesMax limits the memory of one stream in the gateway and the client together.
		streamBytesMax = 64 << 10
		// restBytesMax limits the memory that buffers and caches keep afterwards.
		restBytesMax = 32 << 20
	)
	g := startCluster(t, 1).gateway(t, nil)
	ctx := testContext(t)
	before := memoryInUse()
	streams, endStreams := context.WithCancel(ctx)
	defer endStreams()
	var opening sync.WaitGroup
	for range connections {
		conn := g.conn(t)
		opening.Go(func() { openWatches(t, streams, etcdserverpb.NewWatchClient(conn), streamsEach) })
	}
	opening.Wait()
	held := memoryInUse() - before
	t.Logf("%d bytes per stream", held/(connections*streamsEach))
	if held > connections*streamsEach*streamBytesMax {
		t.Errorf("%d streams take %d MiB", connections*streamsEach, held>>20)
	}
	if _, err := g.client(t).Put(ctx, "k", "v"); err != nil {
		t.Errorf("a good client: %v", err)
	}
	endStreams()
	for rest := held; rest > restBytesMax; rest = memoryInUse() - before {
		if ctx.Err() != nil {
			t.Fatalf("%d MiB are held when the streams have ended", rest>>20)
		}
		time.Sleep(200 * time.Millisecond) // each measurement collects the whole heap
	}
}

// memoryInUse returns the size of the heap and the stacks, without garbage.
func memoryInUse() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc + m.StackInuse)
}

func openWatches(t *testing.T, ctx context.Context, c etcdserverpb.WatchClient, n int) {
	create := &etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: &etcdserverpb.WatchCreateRequest{Key: []byte("w")}}}
	for range n {
		s, err := c.Watch(ctx)
		if err == nil {
			err = s.Send(create)
		}
		if err == nil {
			_, err = s.Recv()
		}
		if err != nil {
			t.Errorf("watch: %v", err)
			return
		}
	}
}

// TestStreamsBeyondTheLimitAreRefused uses a client that ignores the announced limit.
func TestStreamsBeyondTheLimitAreRefused(t *testing.T) {
	const streamsMax = 10
	g := startCluster(t, 1).gateway(t, func(c *gatewayd.Config) { c.ConcurrentStreamsMax = streamsMax })
	framer := openHTTP2(t, g)
	var header bytes.Buffer
	encoder := hpack.NewEncoder(&header)
	for i := range uint32(streamsMax + 1) {
		header.Reset()
		for _, f := range [][2]string{{":method", "POST"}, {":scheme", "http"}, {":path", etcdserverpb.Watch_Watch_FullMethodName}, {":authority", "a"}, {"content-type", "application/grpc"}, {"te", "trailers"}} {
			encoder.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
		}
		check(t, framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 2*i + 1, BlockFragment: header.Bytes(), EndHeaders: true}))
	}
	for {
		f, err := framer.ReadFrame()
		check(t, err)
		if reset, ok := f.(*http2.RSTStreamFrame); ok {
			if reset.ErrCode != http2.ErrCodeRefusedStream || reset.StreamID != 2*streamsMax+1 {
				t.Errorf("stream %d is reset with %v", reset.StreamID, reset.ErrCode)
			}
			return
		}
	}
}

// openHTTP2 opens a connection whose frames the test writes and reads itself.
func openHTTP2(t *testing.T, g *gateway) *http2.Framer {
	t.Helper()
	c := g.rawConn(t)
	if _, err := c.Write([]byte(http2.ClientPreface)); err != nil {
		t.Fatal(err)
	}
	framer := http2.NewFramer(c, c)
	check(t, framer.WriteSettings())
	return framer
}

// TestHalfOpenConnectionsAreClosed: a client that has vanished answers no ping.
func TestHalfOpenConnectionsAreClosed(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, backend *testCluster) {
		g := backend.gateway(t, func(c *gatewayd.Config) { c.KeepaliveInterval, c.KeepaliveTimeout = time.Second, time.Second })
		var err error
		for framer := openHTTP2(t, g); err == nil; {
			_, err = framer.ReadFrame()
		}
		if os.IsTimeout(err) {
			t.Error("the connection is kept")
		}
	})
}
