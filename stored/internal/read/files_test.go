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
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply/applytest"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

const largeKeys = 40

// countingReads returns an empty store, and a counter of its file reads.
func countingReads(t *testing.T) (*applytest.Store, *atomic.Int64) {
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
	return s, reads
}

// withLargeValues returns a store whose lease 1 has more data than the events of a delete may hold, and a counter of
// its file reads.
func withLargeValues(t *testing.T) (*applytest.Store, *atomic.Int64) {
	s, reads := countingReads(t)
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

func TestHashAndListOfChangedKeysShareFileReads(t *testing.T) {
	const keys = 8000 // several of the largest batches
	s, reads := countingReads(t)
	key := func(i int) string { return fmt.Sprintf("k%05d", i) }
	value := func(i int) string { return strings.Repeat(key(i), 40) }
	for _, i := range rand.New(rand.NewPCG(1, 1)).Perm(keys) {
		s.Apply(storetest.Put(key(i), value(i)))
	}
	past := s.View().Revision
	for i := range keys - 100 {
		s.Apply(storetest.Put(key(i), "new"), storetest.Put(key(i)+"-created", "new"))
	}
	s.Apply(storetest.Delete(key(100), key(200)))
	must(t, s.Checkpoint())

	reads.Store(0)
	n := 0
	must(t, s.At(past).Ascend([]byte("k"), nil, 0, func(it *keyspace.Item) bool {
		if string(it.Key) != key(n) || string(it.Value) != value(n) {
			t.Fatalf("item %d has the key %q and the value %.20q", n, it.Key, it.Value)
		}
		n++
		return true
	}))
	got := reads.Swap(0)
	if n != keys || got > keys/4 {
		t.Errorf("the list has %d keys after %d file reads", n, got)
	}

	_, err := NewServer(s.State, 1<<30, nil, Metrics{}).Hash(t.Context(), &storepb.HashRequest{Revision: past})
	must(t, err)
	got = reads.Load()
	if got > keys/4 {
		t.Errorf("the hash of %d keys took %d file reads", keys, got)
	}
}

func TestListOfKeysReadsFewValuesOfUnchangedKeys(t *testing.T) {
	const keys, changedKeys = 1000, 100
	s, reads := countingReads(t)
	key := func(i int) string { return fmt.Sprintf("k%05d", i) }
	for i := range keys {
		s.Apply(storetest.Put(key(i), rowstoretest.Noise(10_000))) // so long that each value needs a file read
	}
	past := s.View().Revision
	for i := range changedKeys {
		s.Apply(storetest.Put(key(i), "new"))
	}
	must(t, s.Checkpoint())
	reads.Store(0)
	n := 0
	must(t, s.At(past).For(&etcdserverpb.RangeRequest{KeysOnly: true}).Ascend([]byte("k"), nil, 0, func(it *keyspace.Item) bool {
		if string(it.Key) != key(n) || it.Version != 1 {
			t.Fatalf("item %d is version %d of the key %q", n, it.Version, it.Key)
		}
		n++
		return true
	}))
	if n != keys || reads.Load() > 3*changedKeys {
		t.Errorf("the list has %d keys after %d file reads", n, reads.Load())
	}
}
