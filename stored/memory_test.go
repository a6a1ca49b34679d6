package stored_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/invariant"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// servedDir names the directory to the child process of TestDataBeyondMemory.
const servedDir = "QUARTET_SERVED_DIR"

// TestDataBeyondMemory: a store needs a small part of its data in memory. It starts, answers
// and counts within what its profile says; what it maps of its files beside that is the kernel's
// to take back. With -full there are 10,000,000 keys.
func TestDataBeyondMemory(t *testing.T) {
	if testing.Short() || invariant.On {
		t.Skip("writes 100 MB")
	}
	s, mostMB, keyspaceMB := shape{300_000}, 64, int64(1)
	if *full {
		s, mostMB, keyspaceMB = shape{10_000_000}, 192, 32
	}
	cfg := config(stored.EngineBadger, os.Getenv(servedDir))
	cfg.KeyspaceBytes = keyspaceMB << 20
	if cfg.DataDir != "" {
		stop := watchMemory(t, mostMB)
		defer stop()
		s.serve(t, cfg)
		return
	}
	dir := t.TempDir()
	s.make(t, dir)
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestDataBeyondMemory$", "-test.v", fmt.Sprintf("-full=%t", *full))
	// Go's limit is soft and excludes the program's static data, so it must be below the limit that is checked.
	child.Env = append(os.Environ(), servedDir+"="+dir, fmt.Sprintf("GOMEMLIMIT=%dMiB", mostMB*3/4))
	out, err := child.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Error(err)
	}
}

// watchMemory looks at what the process has in memory that is in no file, until stop says what
// the most was.
func watchMemory(t *testing.T, mostMB int) (stop func()) {
	done, most := make(chan struct{}), make(chan int)
	go func() {
		tick := time.NewTicker(10 * time.Millisecond)
		defer tick.Stop()
		peak := 0
		for {
			select {
			case <-tick.C:
				peak = max(peak, anonymousMB())
			case <-done:
				most <- peak
				return
			}
		}
	}()
	return func() {
		close(done)
		peak := <-most
		t.Logf("at most %d MB in memory that are in no file", peak)
		if peak > mostMB {
			t.Errorf("that is more than %d MB", mostMB)
		}
	}
}

// anonymousMB is 0 where the system does not tell.
func anonymousMB() int {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0
	}
	var kB int
	_, after, _ := strings.Cut(string(status), "RssAnon:")
	_, _ = fmt.Sscan(after, &kB)
	return kB >> 10
}

const (
	shapeValueBytes = 256
	keysPerRevision = 100
)

// shape is a state in which each key was written once.
type shape struct{ keys int }

func (shape) key(i int) []byte { return fmt.Appendf(nil, "/registry/pods/%08d", i) }

// revision returns the revision that writes a key.
func (s shape) revision(key int) int64 {
	return int64(2 + key/keysPerRevision)
}

// item returns a key with a value that identifies it.
func (s shape) item(key int) *keyspace.Item {
	value := make([]byte, shapeValueBytes)
	binary.BigEndian.PutUint64(value, uint64(key))
	return &keyspace.Item{Key: s.key(key), Value: value, Create: s.revision(key), Mod: s.revision(key), Version: 1}
}

// rows are the state as another store would send it, at the stamps of its revisions.
func (s shape) rows() engine.Rows {
	last := s.revision(s.keys - 1)
	revision, key := int64(2), 0
	return func() ([]engine.Row, error) {
		switch {
		case revision <= last:
			h := row.History{Stamp: uint64(revision)}
			first := int(revision-2) * keysPerRevision
			for i := range keysPerRevision {
				h.Changes = append(h.Changes, row.Change{Key: s.key(first + i)})
			}
			revision++
			return []engine.Row{{Key: row.HistoryKey(revision - 1), Value: h.Encode(), Stamp: engine.Stamp(revision - 1)}}, nil
		case key < s.keys:
			it := s.item(key)
			key++
			return []engine.Row{{Key: row.Key(it.Key), Value: kv.Encode(it), Stamp: engine.Stamp(it.Mod)}}, nil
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
	at := engine.Position{Log: logid.ID{Epoch: 1}, Stamp: engine.Stamp(s.revision(s.keys - 1))}
	if err := stored.Load(config(stored.EngineBadger, dir), at, s.rows()); err != nil {
		t.Fatal(err)
	}
}

// serve starts a store on the state, and checks each kind of read. The first page is also read while the
// keyspace loads, and after a restart with saved key counts.
func (s shape) serve(t *testing.T, cfg stored.Config) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	log := storetest.NewLog()
	log.Append(nil)
	filled := filledLog{slog.DiscardHandler, make(chan struct{}, 1)}
	r := startWith(t, log, cfg, stored.Deps{Log: slog.New(filled)}, grpcServer)
	defer r.stop()
	f := &asker{t: t, ctx: ctx, client: r.client, index: uint64(log.Last().Index)}
	const limit = 500
	page, keysOnly, count, old := s.all(limit), s.all(limit), s.all(0), s.all(limit)
	keysOnly.KeysOnly, count.CountOnly, old.Revision = true, true, s.revision(s.keys/2-1)
	f.ask(&etcdserverpb.RangeRequest{Key: s.key(s.keys / 2)}, 1, 1)
	f.ask(page, limit, s.keys)
	select {
	case <-filled.done:
	case <-ctx.Done():
		t.Fatal("the keyspace was not loaded")
	}
	f.ask(page, limit, s.keys)
	f.ask(keysOnly, limit, s.keys)
	f.ask(count, 0, s.keys)
	f.ask(old, limit, s.keys/2)
	f.scan(s.all(0), s.keys)
	f.snapshot()
	log.Append(nil)
	f.index++
	f.ask(&etcdserverpb.RangeRequest{Key: s.key(0)}, 1, 1)
	r.stop()

	again := startWith(t, log, cfg, stored.Deps{Log: slog.New(slog.DiscardHandler)}, grpcServer)
	defer again.stop()
	f.client = again.client
	f.ask(page, limit, s.keys)
}

// all asks for the first keys of the range that has all.
func (shape) all(limit int) *etcdserverpb.RangeRequest {
	return &etcdserverpb.RangeRequest{Key: []byte("/registry/"), RangeEnd: []byte("/registry0"), Limit: int64(limit)}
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
	return count
}

// snapshot reads the file that etcd's tools take.
func (f *asker) snapshot() {
	f.t.Helper()
	stream, err := f.client.Snapshot(f.ctx, &storepb.SnapshotRequest{})
	if err != nil {
		f.t.Fatal(err)
	}
	for last := false; !last; {
		c, err := stream.Recv()
		if err != nil {
			f.t.Fatal(err)
		}
		last = c.Remaining == 0
	}
}

func encode(t *testing.T, m proto.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}
