package read

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply/applytest"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

const largeKeys = 40

// withLargeValues returns a store whose lease 1 has more data than the events of a delete may hold, and a counter of
// its file reads.
func withLargeValues(t *testing.T) (*applytest.Store, *atomic.Int64) {
	reads := &atomic.Int64{}
	disk := rowstoretest.Memory(t).WithDefaultSizes()
	disk.Config.FS = errorfs.Wrap(disk.Config.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt {
			reads.Add(1)
		}
		return nil
	}))
	s := applytest.Load(t, disk.Open(t))
	s.Keyspace.Filled(0)
	s.Apply(storetest.Command(logpb.Command_LEASE_GRANT, &etcdserverpb.LeaseGrantRequest{ID: 1, TTL: 60}))
	value := []byte(strings.Repeat("v", SmallBytesMax+1))
	for _, i := range rand.New(rand.NewPCG(1, 1)).Perm(largeKeys) {
		s.Apply(storetest.Command(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: fmt.Append(nil, "k", i), Value: value, Lease: 1}))
	}
	s.Checkpoint()
	reads.Store(0)
	return s, reads
}

func TestSmallReadsLoadOnlyWhatTheyReturn(t *testing.T) {
	s, reads := withLargeValues(t)
	server := NewServer(s.State, 1<<30, nil, Metrics{})
	for _, c := range []struct {
		kind    storepb.ReadRequest_Kind
		request proto.Message
		large   bool
		reads   int64
	}{
		{storepb.ReadRequest_RANGE, &etcdserverpb.RangeRequest{Key: []byte("k1")}, true, 0},
		{storepb.ReadRequest_LEASE, &etcdserverpb.LeaseTimeToLiveRequest{ID: 1, Keys: true}, false, 1},
	} {
		body, err := proto.Marshal(c.request)
		must(t, err)
		result := server.evaluate(t.Context(), &storepb.ReadRequest{Kind: c.kind, Body: body})
		got := reads.Swap(0)
		if result.Error != "" || result.Large != c.large || got > c.reads {
			t.Errorf("%v: Large = %t after %d file reads, error %q", c.kind, result.Large, got, result.Error)
		}
	}
}

func TestDeleteWithoutEventsLoadsNoValues(t *testing.T) {
	for _, command := range []*logpb.Command{
		storetest.Delete("k", "l"),
		storetest.Command(logpb.Command_LEASE_REVOKE, &etcdserverpb.LeaseRevokeRequest{ID: 1}),
	} {
		s, reads := withLargeValues(t)
		effects := s.Apply(command)
		if effects.Deletes != largeKeys || s.View().LiveBytes != 0 || reads.Load() > 2 { // it reads its tombstones twice
			t.Errorf("%v: %d deletes with %d file reads leave %d bytes", command.Kind, effects.Deletes, reads.Load(), s.View().LiveBytes)
		}
	}
}

func TestLargeValueOutlivesTheNextRead(t *testing.T) {
	s, _ := withLargeValues(t)
	s.Apply(storetest.Put("k2", strings.Repeat("w", SmallBytesMax)))
	s.Checkpoint()
	first, err := s.At(0).Get([]byte("k1"))
	must(t, err)
	_, err = s.At(0).Get([]byte("k2"))
	must(t, err)
	if string(first.Value) != strings.Repeat("v", SmallBytesMax+1) {
		t.Error("the second read has changed the first value")
	}
}
