package stored_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored"
)

// scans reports whether the store serves a range at a position within wait.
func (c *cluster) scans(client storepb.StoreClient, at logid.ID, wait time.Duration) bool {
	ctx, cancel := context.WithTimeout(c.ctx, wait)
	defer cancel()
	body, _ := proto.Marshal(&etcdserverpb.RangeRequest{Key: []byte("a")})
	stream, err := client.Scan(ctx, &storepb.ScanRequest{Range: body, Epoch: uint64(at.Epoch), MinIndex: uint64(at.Index), MinTerm: uint64(at.Term)})
	if err == nil {
		_, err = stream.Recv()
	}
	return err == nil
}

func TestStoreServesOnlyPositionsOfTheCurrentLog(t *testing.T) {
	t.Parallel()
	const never, surely = 100 * time.Millisecond, time.Minute
	c, cfg, witness := stoppedStore(t, stored.EnginePebble)
	witness.stop()
	c.log.SetUnconfirmed(true)
	r, last := c.start("store", cfg), c.log.Last()
	if !c.status(r.client).Unconfirmed || c.scans(r.client, last, never) || !c.scans(r.client, logid.ID{}, surely) {
		t.Error("an unconfirmed store must serve serializable reads and no others")
	}
	c.log.SetUnconfirmed(false)
	c.log.Append(nil)
	if !c.scans(r.client, last, surely) || c.status(r.client).Unconfirmed {
		t.Error("the confirmed store does not serve its position")
	}
	if c.scans(r.client, logid.ID{Epoch: last.Epoch, Index: last.Index - 1, Term: last.Term + 1}, never) {
		t.Error("the store serves an earlier index of a later term")
	}
}

// A member's peer port outlives its store. A heartbeat would make the gateways choose that store again.
func TestStoppedStoreSendsNoHeartbeat(t *testing.T) {
	t.Parallel()
	c, cfg, witness := stoppedStore(t, stored.EnginePebble)
	witness.stop()
	port := c.fabric.Server("peer port")
	defer port.Stop()
	c.spoil = func(s storepb.StoreServer) storepb.StoreServer { storepb.RegisterStoreServer(port, s); return s }
	c.start("store", cfg).stop()
	stream, err := storepb.NewStoreClient(port.Conn()).Observe(c.ctx, &storepb.ObserveRequest{})
	if err == nil {
		_, err = stream.Recv()
	}
	if !errors.Is(err, errs.ErrNotReady) {
		t.Errorf("Observe returned %v", err)
	}
}

// A member of release 0.4.0 does not describe its log, and its leader may need the copy before it can confirm any store.
func TestUnconfirmedStoreIsCopiedIfTheLogIsUnknown(t *testing.T) {
	t.Parallel()
	c, cfg, witness := stoppedStore(t, stored.EnginePebble)
	witness.stop()
	c.log.SetUnconfirmed(true)
	c.start("unconfirmed", cfg)
	c.log.SetMembers(0, member(2, "unconfirmed"), member(3, "unreachable"))
	c.log.Truncate(uint64(c.log.Last().Index))
	_, log := c.startLogged(config(stored.EngineMemory, ""), new(clock.Manual))
	c.waitUntil("the store copies the only source", func() bool { return log.has("state transfer finished") })
}
