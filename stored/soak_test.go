package stored_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/invariant"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
)

const (
	soakKeys       = 1000
	soakValueBytes = 16 << 10
	soakRounds     = 6
	soakFull       = 4 * time.Minute // for each engine, with -full
)

// TestSoakKeepsTheDiskInProportion overwrites the same keys again and again, and compacts
// after each round. Nobody asks for space, and yet the disk comes back below three times
// what is live each time; the engine's own logs come on top.
func TestSoakKeepsTheDiskInProportion(t *testing.T) {
	if testing.Short() || invariant.On {
		t.Skip("writes 96 MB to each engine")
	}
	for _, engine := range []string{stored.EngineBadger, stored.EnginePebble} {
		t.Run(engine, func(t *testing.T) {
			c := newCluster(t)
			r := c.start("store", config(engine, t.TempDir()))
			s := storetest.OpenSession(t, t.Context(), c.log, r.client, &logpb.SessionOpen{Nonce: []byte("n"), Owner: "gateway"})
			began, rounds := time.Now(), 0
			for ; rounds < soakRounds || *full && time.Since(began) < soakFull; rounds++ {
				overwrite(s)
				c.compact(s)
				waitSpace(t, r.client)
			}
			t.Logf("%d MB written in %d rounds", rounds*soakKeys*soakValueBytes>>20, rounds)
		})
	}
}

func overwrite(s *storetest.Session) {
	value := make([]byte, soakValueBytes)
	random := rand.NewChaCha8([32]byte{byte(s.Next)})
	for i := range soakKeys {
		random.Read(value) // never fails
		s.Put(fmt.Sprintf("key%04d", i), string(value))
	}
	s.Acked = s.Next - 1
}

// compact gives up all history, and the log's memory.
func (c *cluster) compact(s *storetest.Session) {
	c.t.Helper()
	last := s.Put("last", "")
	if o := s.Do(storetest.Command(logpb.Command_COMPACT, &etcdserverpb.CompactionRequest{Revision: last})); o.Error != "" {
		c.t.Fatal(o.Error)
	}
	_, synced := c.log.Progress()
	c.log.Release(synced.Index)
}

// waitSpace waits until history is gone and the disk in proportion.
func waitSpace(t *testing.T, client storepb.StoreClient) {
	t.Helper()
	const live = soakKeys * soakValueBytes
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var peak int64
	for {
		s, err := client.GetStatus(ctx, &storepb.GetStatusRequest{})
		if err != nil {
			t.Fatalf("the disk still holds %d MB: %v", peak>>20, err)
		}
		peak = max(peak, s.DiskBytes)
		if s.DataBytes < live+live/10 && s.DiskBytes < 3*live+32<<20 {
			t.Logf("%d MB live, %d MB on disk, %d MB before", s.LiveBytes>>20, s.DiskBytes>>20, peak>>20)
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}
