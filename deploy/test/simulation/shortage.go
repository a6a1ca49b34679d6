package simulation

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

const (
	// guaranteedStreams is more watch streams than a gateway admits while the rest of its process needs all memory.
	guaranteedStreams = 400
	// largeReadRanges makes a response that a gateway without memory refuses, with any of its limits.
	largeReadRanges = 90
	// shortageLasts covers several refusals of a stream.
	shortageLasts = 10 * time.Second
)

// memoryLimit returns the memory of a process with a gateway.
func (s *settings) memoryLimit() int64 { return 2 * max(s.UnfinishedBytes, gatewayd.MemoryBudgetMin) }

// limitMemory gives a gateway its limit. All daemons share the process of the simulation, so none can measure its memory.
func (w *world) limitMemory(c *gatewayd.Config) {
	c.MemoryLimit = w.settings.memoryLimit()
	c.OtherMemory = w.otherMemory.Load
}

// checkShortage lets all gateways run out of memory. A put must succeed meanwhile, and a watch that clientv3 begins during
// the shortage must get that put afterwards. A large read must be refused, but only during the shortage. It runs
// without other faults.
func (o *operator) checkShortage() {
	const key = "shortage"
	m := pick(o.r, o.currentMembers()...)
	o.journal.say("%s is short of memory", m)
	o.deadline = time.Now().Add(serviceWithin)
	ctx, cancel := context.WithDeadline(context.Background(), o.deadline)
	defer cancel()
	flood := o.connect(m, math.MaxInt)
	defer flood.Close()
	client := o.newClient(m)
	defer client.Close()
	read := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte(key + "/"), RangeEnd: []byte(key + "0")}}}
	large := &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{read}, largeReadRanges)}
	for _, name := range []string{"/a", "/b"} {
		_, err := client.Put(ctx, key+name, strings.Repeat("v", frozenValueBytes))
		if err != nil {
			o.fail("a put at %s failed before a shortage of memory: %v", m, err)
			return
		}
	}
	_, before := pb.NewKVClient(flood).Txn(ctx, large, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	o.otherMemory.Store(o.settings.memoryLimit())
	_, during := pb.NewKVClient(flood).Txn(ctx, large)
	if before != nil || !errors.Is(during, errs.ErrAnswerTooLarge) {
		o.fail("a large read at %s ended with %v before a shortage of memory, and with %v during it", m, before, during)
	}
	for range guaranteedStreams {
		_, _ = pb.NewWatchClient(flood).Watch(ctx) // the gateway may refuse it
	}
	time.Sleep(shortageLasts)
	resp, err := client.Put(ctx, key, "")
	if err != nil {
		o.fail("a put at %s failed during a shortage of memory: %v", m, err)
		return
	}
	time.AfterFunc(shortageLasts, func() { o.otherMemory.Store(0) })
	if o.nextEvent(client.Watch(ctx, key, clientv3.WithRev(resp.Header.Revision))) != resp.Header.Revision {
		o.fail("a shortage of memory at %s has ended a watch", m)
	}
	time.Sleep(shortageLasts)
}
