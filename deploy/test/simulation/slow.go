package simulation

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

// A slow store takes one of these times for each batch of reads, and for each chunk of a scan or of the history. Its
// heartbeats and its writes are not delayed.
var storeDelays = []time.Duration{300 * time.Millisecond, time.Second, 3 * time.Second}

// slowStore makes the reads of one store slow.
func (n *nemesis) slowStore(m *machine) func() {
	d := pick(n.r, storeDelays...)
	m.store.storeDelay.Store(int64(d))
	return n.announce("each read of the store takes "+d.String(), m.store, func() { m.store.storeDelay.Store(0) })
}

func (w *world) delayStores(d time.Duration) {
	for _, m := range w.machines {
		m.store.storeDelay.Store(int64(d))
	}
}

// checkSlowStores makes all stores slow, and requires that every endpoint still serves a read which needs a store.
func (o *operator) checkSlowStores(ctx context.Context, hosts []*machine) {
	d := pick(o.r, storeDelays...)
	o.journal.say("each read of every store takes %v", d)
	o.delayStores(d)
	defer o.delayStores(0)
	client := o.newClient(pick(o.r, hosts...))
	defer client.Close()
	lease, err := client.Grant(ctx, int64(serviceWithin.Seconds()))
	if err == nil {
		_, err = client.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys()) // no cache has the keys of a lease
	}
	if err == nil {
		_, err = client.Revoke(ctx, lease.ID)
	}
	if err != nil {
		o.fail("a request to %s failed while each read of a store took %v: %v", client.Endpoints(), d, err)
	}
}

// slowDialer applies the delays of slow stores to the calls of one process.
type slowDialer struct {
	dial.Dialer
	world *world
}

func (d slowDialer) Dial(addr string, class dial.Class) (grpc.ClientConnInterface, error) {
	conn, err := d.Dialer.Dial(addr, class)
	for _, m := range d.world.machines {
		if m.store.peerAddress() == addr {
			conn = slowConn{conn, m.store}
		}
	}
	return conn, err
}

type slowConn struct {
	grpc.ClientConnInterface
	store *machine
}

func (c slowConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := c.ClientConnInterface.NewStream(ctx, desc, method, opts...)
	switch method {
	case storepb.Store_Read_FullMethodName:
		stream = slowReads{stream, c.store, make(chan struct{}, 1)}
	case storepb.Store_Scan_FullMethodName, storepb.Store_History_FullMethodName:
		stream = slowChunks{stream, c.store, ctx}
	}
	return stream, err
}

// slowReads delays the requests, because responses within one process bypass RecvMsg.
type slowReads struct {
	grpc.ClientStream
	store   *machine
	sending chan struct{} // a lock that lets the bubble's clock run
}

func (s slowReads) SendMsg(m any) error {
	send := func() error {
		s.sending <- struct{}{}
		defer func() { <-s.sending }()
		return s.ClientStream.SendMsg(m)
	}
	d := time.Duration(s.store.storeDelay.Load())
	if d == 0 {
		return send()
	}
	time.AfterFunc(d, func() { _ = send() }) // the receiver learns of a failure
	return nil
}

type slowChunks struct {
	grpc.ClientStream
	store *machine
	ctx   context.Context
}

func (s slowChunks) RecvMsg(m any) error {
	if d := time.Duration(s.store.storeDelay.Load()); d > 0 {
		_ = clock.Sleep(s.ctx, d) // RecvMsg returns the context's error
	}
	return s.ClientStream.RecvMsg(m)
}
