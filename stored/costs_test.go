package stored_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

const (
	startWithin     = 2 * time.Second // whatever the size
	pageWithin      = 50 * time.Millisecond
	costsValueBytes = 256
	costsPerTxn     = 100 // keys that one revision writes
)

// TestCosts asks stores of many sizes this and that, and logs what it costs and how that
// grows with keys, versions and page. -full goes to 10,000,000 keys, and holds a store to what
// it promises for any size.
func TestCosts(t *testing.T) {
	shapes := []shape{{2000, 1}, {200, 10}}
	if *full {
		shapes = []shape{{1000, 1000}, {100_000, 1}, {100_000, 10}, {1_000_000, 1}, {10_000_000, 1}}
	}
	for _, s := range shapes {
		t.Run(fmt.Sprintf("keys=%d,versions=%d", s.keys, s.versions), func(t *testing.T) {
			cfg := config(stored.EngineBadger, t.TempDir())
			cfg.EngineProfile, cfg.SyncInterval = stored.ProfileDefault, 5*time.Second
			s.make(t, cfg.DataDir)
			s.measure(t, cfg)
		})
	}
}

// shape is a state of so many keys, each written so many times.
type shape struct{ keys, versions int }

func (shape) key(i int) []byte { return fmt.Appendf(nil, "/registry/pods/%08d", i) }

// revision that writes a version of a key.
func (s shape) revision(key, version int) int64 {
	return int64(2 + version*(s.keys/costsPerTxn) + key/costsPerTxn)
}

// item is a version of a key; the value says which.
func (s shape) item(key, version int) *keyspace.Item {
	value := make([]byte, costsValueBytes)
	binary.BigEndian.PutUint64(value, uint64(key))
	binary.BigEndian.PutUint64(value[8:], uint64(version))
	return &keyspace.Item{Key: s.key(key), Value: value, Create: s.revision(key, 0), Mod: s.revision(key, version), Version: int64(version + 1)}
}

// rows are the state as another store would send it, at the stamps of its revisions.
func (s shape) rows() engine.Rows {
	last := s.revision(s.keys-1, s.versions-1)
	revision, key := int64(2), 0
	return func() ([]engine.Row, error) {
		switch {
		case revision <= last:
			h := row.History{Stamp: uint64(revision)}
			first := int(revision-2) % (s.keys / costsPerTxn) * costsPerTxn
			for i := range costsPerTxn {
				h.Changes = append(h.Changes, row.Change{Key: s.key(first + i)})
			}
			revision++
			return []engine.Row{{Key: row.HistoryKey(revision - 1), Value: h.Encode(), Stamp: engine.Stamp(revision - 1)}}, nil
		case key < s.keys:
			var rows []engine.Row
			for v := s.versions - 1; v >= 0; v-- {
				it := s.item(key, v)
				rows = append(rows, engine.Row{Key: row.Key(it.Key), Value: kv.Encode(it), Stamp: engine.Stamp(it.Mod)})
			}
			key++
			return rows, nil
		case key == s.keys:
			key++
			m := row.Meta{Revision: last, Compact: -1, Keys: int64(s.keys)}
			return []engine.Row{{Key: row.MetaKey(), Value: m.Encode(), Stamp: engine.Stamp(last)}}, nil
		}
		return nil, io.EOF
	}
}

// make writes the state into a store's directory, as of the beginning of a log.
func (s shape) make(t *testing.T, dir string) {
	t.Helper()
	began := time.Now()
	at := engine.Position{Log: logid.ID{Epoch: 1}, Stamp: engine.Stamp(s.revision(s.keys-1, s.versions-1))}
	if err := stored.Load(config(stored.EngineBadger, dir), at, s.rows()); err != nil {
		t.Fatal(err)
	}
	t.Logf("made in %v", time.Since(began))
}

// measure starts a store on what make wrote, and asks it this and that.
func (s shape) measure(t *testing.T, cfg stored.Config) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	log := storetest.NewLog()
	log.Append(nil)
	filled := filledLog{slog.DiscardHandler, make(chan struct{}, 1)}

	began := time.Now()
	r := startWith(t, log, cfg, stored.Deps{Log: slog.New(filled)}, grpcServer)
	defer r.stop()
	f := &asker{t: t, ctx: ctx, client: r.client, index: uint64(log.Last().Index)}
	f.ask(&etcdserverpb.RangeRequest{Key: s.key(s.keys / 2)}, 1, 1)
	started := time.Since(began)
	t.Logf("start to the first answer: %v", started)
	began = time.Now()
	f.ask(s.all(500), min(500, s.keys), s.keys)
	t.Logf("page of 500 at once after it: %v", time.Since(began))
	select {
	case <-filled.done:
		t.Logf("keyspace filled within %v", time.Since(began)+started)
	case <-ctx.Done():
		t.Fatal("the keyspace is never filled")
	}
	page := s.questions(f)
	f.snapshot()
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	status, err := r.client.GetStatus(ctx, &storepb.GetStatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("heap %d MB, disk %d MB", m.HeapAlloc>>20, status.DiskBytes>>20)
	if *full && (started > startWithin || page > pageWithin) {
		t.Errorf("started in %v (at most %v), a page takes %v (at most %v)", started, startWithin, page, pageWithin)
	}
	log.Append(nil)
	f.index++
	f.ask(&etcdserverpb.RangeRequest{Key: s.key(0)}, 1, 1)
	r.stop()
	s.restart(f, log, cfg)
}

// restart starts the store once more. It knows how many keys lie where.
func (s shape) restart(f *asker, log *storetest.Log, cfg stored.Config) {
	began := time.Now()
	r := startWith(f.t, log, cfg, stored.Deps{Log: slog.New(slog.DiscardHandler)}, grpcServer)
	defer r.stop()
	f.client = r.client
	f.ask(s.all(500), min(500, s.keys), s.keys)
	took := time.Since(began)
	f.t.Logf("restart to a page of 500: %v", took)
	if *full && took > startWithin {
		f.t.Errorf("restarted to a page of 500 in %v, at most %v", took, startWithin)
	}
}

// all asks for the first keys of the range that has all.
func (shape) all(limit int) *etcdserverpb.RangeRequest {
	return &etcdserverpb.RangeRequest{Key: []byte("/registry/"), RangeEnd: []byte("/registry0"), Limit: int64(limit)}
}

// questions logs what each costs, and returns what a page of 500 does.
func (s shape) questions(f *asker) (page time.Duration) {
	page500, keysOnly, count, old := s.all(500), s.all(500), s.all(0), s.all(500)
	keysOnly.KeysOnly, count.CountOnly = true, true
	old.Revision = s.revision(s.keys-1, s.versions/2)
	for _, q := range []struct {
		name string
		*etcdserverpb.RangeRequest
	}{
		{"get", &etcdserverpb.RangeRequest{Key: s.key(s.keys / 3)}},
		{"page of 50", s.all(50)}, {"page of 500", page500}, {"page of 500, keys only", keysOnly},
		{"count", count}, {"page of 500 at an old revision", old},
	} {
		want, total := min(int(q.Limit), s.keys), s.keys
		switch {
		case q.CountOnly:
			want = 0
		case q.RangeEnd == nil:
			want, total = 1, 1
		}
		var times []time.Duration
		for range 9 {
			began := time.Now()
			f.ask(q.RangeRequest, want, total)
			times = append(times, time.Since(began))
		}
		slices.Sort(times)
		f.t.Logf("%s: %v, at most %v", q.name, times[len(times)/2], times[len(times)-1])
		if q.RangeRequest == page500 {
			page = times[len(times)/2]
		}
	}
	f.scan(s.all(0), s.keys)
	return page
}

// filledLog hears when the keyspace is filled, as far as it goes.
type filledLog struct {
	slog.Handler
	done chan struct{}
}

func (f filledLog) Enabled(context.Context, slog.Level) bool { return true }

func (f filledLog) Handle(_ context.Context, r slog.Record) error {
	if r.Message == "keyspace loaded into memory" {
		f.done <- struct{}{}
	}
	return nil
}

// asker asks a store that has applied index.
type asker struct {
	t      *testing.T
	ctx    context.Context
	client storepb.StoreClient
	index  uint64
}

// ask expects so many keys out of so many.
func (f *asker) ask(r *etcdserverpb.RangeRequest, keys, count int) {
	f.t.Helper()
	stream, err := f.client.Read(f.ctx)
	if err != nil {
		f.t.Fatal(err)
	}
	err = stream.Send(&storepb.ReadBatch{Epoch: 1, MinIndex: f.index, Reads: []*storepb.ReadRequest{{Kind: storepb.ReadRequest_RANGE, Body: encode(f.t, r)}}})
	if err != nil {
		f.t.Fatal(err)
	}
	got, err := stream.Recv()
	if err != nil {
		f.t.Fatal(err)
	}
	if got.Results[0].Large { // the count takes a walk
		if counted := f.scan(r, keys); counted != int64(count) {
			f.t.Fatalf("%v: %d keys counted, want %d", r, counted, count)
		}
		return
	}
	var resp etcdserverpb.RangeResponse
	if err := proto.Unmarshal(got.Results[0].Body, &resp); err != nil {
		f.t.Fatal(err)
	}
	if got.Results[0].Error != "" || len(resp.Kvs) != keys || resp.Count != int64(count) {
		f.t.Fatalf("%v: %d keys of %d, want %d of %d; error %q", r, len(resp.Kvs), resp.Count, keys, count, got.Results[0].Error)
	}
}

func (f *asker) scan(r *etcdserverpb.RangeRequest, want int) (count int64) {
	f.t.Helper()
	began := time.Now()
	stream, err := f.client.Scan(f.ctx, &storepb.ScanRequest{Range: encode(f.t, r)})
	if err != nil {
		f.t.Fatal(err)
	}
	keys := 0
	for last := false; !last; {
		c, err := stream.Recv()
		if err != nil {
			f.t.Fatal(err)
		}
		keys, last, count = keys+int(c.Keys), c.Last, c.Count
	}
	if keys != want {
		f.t.Errorf("%d keys scanned, want %d", keys, want)
	}
	f.t.Logf("scan of %d keys: %v", keys, time.Since(began))
	return count
}

// snapshot reads the file that etcd's tools take.
func (f *asker) snapshot() {
	f.t.Helper()
	began, bytes := time.Now(), 0
	stream, err := f.client.Snapshot(f.ctx, &storepb.SnapshotRequest{})
	if err != nil {
		f.t.Fatal(err)
	}
	for last := false; !last; {
		c, err := stream.Recv()
		if err != nil {
			f.t.Fatal(err)
		}
		bytes, last = bytes+len(c.Blob), c.Remaining == 0
	}
	f.t.Logf("snapshot of %d MB: %v", bytes>>20, time.Since(began))
}

func encode(t *testing.T, m proto.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}
