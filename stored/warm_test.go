package stored_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/invariant"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// counted counts the scans of an engine and their rows.
type counted struct {
	engine.Engine
	reads atomic.Int64
}

func (c *counted) wrap(e engine.Engine) engine.Engine {
	c.Engine = e
	return c
}

func (c *counted) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	c.reads.Add(1)
	return c.Engine.Scan(lower, upper, at, func(r engine.Row) bool {
		c.reads.Add(1)
		return each(r)
	})
}

// ask asks a store one question at the log's end.
func ask(ctx context.Context, t testing.TB, client storepb.StoreClient, log *storetest.Log, r *etcdserverpb.RangeRequest) *etcdserverpb.RangeResponse {
	t.Helper()
	body, err := proto.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	stream, err := client.Read(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer stream.CloseSend() //nolint:errcheck // it is over
	err = stream.Send(&storepb.ReadBatch{Epoch: storetest.Epoch, MinIndex: uint64(log.Last().Index), Reads: []*storepb.ReadRequest{{Id: 1, Kind: storepb.ReadRequest_RANGE, Body: body}}})
	if err != nil {
		t.Fatal(err)
	}
	results, err := stream.Recv()
	if err != nil {
		t.Fatal(err)
	}
	answer := &etcdserverpb.RangeResponse{}
	if err := proto.Unmarshal(results.Results[0].Body, answer); err != nil {
		t.Fatal(err)
	}
	return answer
}

// TestWhatIsAskedOfTheEngine: nothing by puts, gets and ranges while all keys are in
// memory; beyond that, nothing by what was used lately, and two blocks by a count.
func TestWhatIsAskedOfTheEngine(t *testing.T) {
	if invariant.On {
		t.Skip("memory is then compared with the engine")
	}
	const keys, twoBlocks = 5000, 2 * 512
	for name, test := range map[string]struct {
		budget              int64
		put, get, page, all int64 // most reads of the engine
	}{
		"all keys in memory": {budget: 64 << 20},
		"a fifth of them":    {budget: 1 << 20, page: twoBlocks + 100, all: twoBlocks},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			e := &counted{}
			cfg := config(stored.EngineMemory, "")
			cfg.KeyspaceBytes, cfg.ScrubInterval = test.budget, 0
			r := startWith(t, c.log, cfg, stored.Deps{}.WithIndex(e.wrap), inprocServer)
			s := storetest.OpenSession(t, c.ctx, c.log, r.client, &logpb.SessionOpen{Nonce: []byte("n")})
			for i := range keys {
				s.Propose(storetest.Put(fmt.Sprintf("key%05d", i), strings.Repeat("v", 1000)))
			}
			for range keys {
				s.Outcome()
			}
			c.waitSynced(r.client)
			question := func(q *etcdserverpb.RangeRequest) *etcdserverpb.RangeResponse {
				return ask(c.ctx, t, r.client, c.log, q)
			}
			// Blocks are cut to size in the background, which reads the engine, too.
			within := func(what string, most int64, do func()) {
				t.Helper()
				for begun := time.Now(); ; {
					before := e.reads.Load()
					do()
					n := e.reads.Load() - before
					if n <= most {
						return
					}
					if time.Since(begun) > 20*time.Second {
						t.Fatalf("%s reads the engine %d times, want at most %d", what, n, most)
					}
				}
			}
			s.Put("key00007", "warm")
			within("a put", test.put, func() { s.Put("key00007", "again") })
			within("a get", test.get, func() { question(&etcdserverpb.RangeRequest{Key: []byte("key00007")}) })
			within("a page with its count", test.page, func() {
				if a := question(&etcdserverpb.RangeRequest{Key: []byte("key01"), RangeEnd: []byte("l"), Limit: 100}); len(a.Kvs) != 100 || a.Count != keys-1000 {
					t.Errorf("%d keys of %d", len(a.Kvs), a.Count)
				}
			})
			within("a count", test.all, func() {
				if a := question(&etcdserverpb.RangeRequest{Key: []byte("key01"), RangeEnd: []byte("key04"), CountOnly: true}); a.Count != 3000 {
					t.Errorf("%d keys", a.Count)
				}
			})
		})
	}
}
