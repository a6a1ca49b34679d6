package stored_test

import (
	"strings"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
)

// oldSender ignores the request for packed rows, as releases 0.1.0 and 0.2.0 do.
type oldSender struct{ storepb.StoreServer }

func (o oldSender) Export(req *storepb.ExportRequest, g grpc.ServerStreamingServer[storepb.ExportChunk]) error {
	return o.StoreServer.Export(&storepb.ExportRequest{MinIndex: req.MinIndex, Resume: req.Resume}, g)
}

func TestTransferFromAnOldSender(t *testing.T) {
	c := newCluster(t)
	var left atomic.Int64
	left.Store(1)
	c.spoil = func(s storepb.StoreServer) storepb.StoreServer { return flaky{oldSender{s}, &left, 2} }
	source := c.start("source", config(stored.EngineMemory, ""))
	c.write(source.client)
	c.copyAndCompare(source)
}

func (c *cluster) copyAndCompare(source running) {
	c.t.Helper()
	c.log.SetMembers(0, member(2, "source"))
	c.log.Truncate(uint64(c.log.Last().Index))
	copied := c.start("copy", config(stored.EngineMemory, ""))
	c.revision(copied.client)
	c.sameRows(source.client, copied.client)
}

// The index has neither the values nor the lengths of these deletes.
func TestCopiesHoldDeletesOfLongKeysAtTheCompactRevision(t *testing.T) {
	c := newCluster(t)
	source := c.start("source", config(stored.EngineMemory, ""))
	s := c.write(source.client)
	s.Put(strings.Repeat("x", 300_000), "v")
	s.Do(storetest.Delete("key", "y"))
	compact := c.revision(source.client)
	s.Do(storetest.Command(logpb.Command_COMPACT, &etcdserverpb.CompactionRequest{Revision: compact}))
	for range 250 {
		s.Put("key001", "again")
	}
	_, err := source.client.WaitCompacted(c.ctx, &storepb.WaitCompactedRequest{CompactRevision: compact})
	must(t, err)
	c.copyAndCompare(source)
	stream, err := source.client.Snapshot(c.ctx, &storepb.SnapshotRequest{})
	if n, err := sum(stream, err, func(c *storepb.SnapshotChunk) int { return len(c.Blob) }); err != nil || n < 300_000 || n > 450_000 {
		t.Errorf("the snapshot has %d bytes: %v", n, err)
	}
}
