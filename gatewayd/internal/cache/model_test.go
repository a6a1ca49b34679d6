package cache

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// model is a store with its whole history and its change feed. Each revision is an
// entry of its own.
type model struct {
	states []map[string]*mvccpb.KeyValue // by revision, from 1
	news   []*buspb.Batch
	told   int // batches that the cache was given
	// between, unless it is nil, runs after each chunk of a scan. Its error ends the scan.
	between func() error
	// reads counts the reads at the store, and padding is appended to each value.
	reads   atomic.Int64
	padding string
	// smallBytes is the size above which a range needs a scan.
	smallBytes int
	// sent counts the bytes for misses and loads, with all of an abandoned scan. uncached counts those of all reads.
	sent, uncached atomic.Int64
}

func newModel() *model {
	return &model{states: []map[string]*mvccpb.KeyValue{nil, {}}, smallBytes: 16 << 10}
}

func (m *model) revision() int64 { return int64(len(m.states)) - 1 }

func (m *model) write(key string, del bool) {
	before, r := m.states[m.revision()], m.revision()+1
	after := maps.Clone(before)
	e := &buspb.Event{Key: []byte(key)}
	old := before[key]
	e.PrevKv, _ = proto.Marshal(old)
	switch {
	case del && old == nil:
		return
	case del:
		e.Delete = true
		delete(after, key)
	default:
		kv := &mvccpb.KeyValue{Key: []byte(key), Value: fmt.Append(nil, r, m.padding), CreateRevision: r, ModRevision: r, Version: 1}
		if old != nil {
			kv.CreateRevision, kv.Version = old.CreateRevision, old.Version+1
		}
		after[key] = kv
		e.Kv, _ = proto.Marshal(kv)
	}
	m.states = append(m.states, after)
	m.news = append(m.news, &buspb.Batch{
		At: &logpb.LogID{Epoch: 1, Index: uint64(r), Term: 1}, Revision: r, RaftTerm: 1,
		Revisions: []*buspb.Revision{{Revision: r, Events: []*buspb.Event{e}}},
	})
}

// tell gives the next batch to the cache, if there is one.
func (m *model) tell(c *Cache) error {
	if m.told == len(m.news) {
		return nil
	}
	m.told++
	return c.Accept(m.news[m.told-1])
}

// answer is what a store says at a revision.
func (m *model) answer(r *etcdserverpb.RangeRequest, revision int64) *etcdserverpb.RangeResponse {
	resp := &etcdserverpb.RangeResponse{}
	state := m.states[cmp.Or(r.Revision, revision)]
	var keys []string
	for key := range state {
		in := key == string(r.Key)
		if len(r.RangeEnd) > 0 {
			in = key >= string(r.Key) && (string(r.RangeEnd) == "\x00" || key < string(r.RangeEnd))
		}
		if in {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	if r.SortTarget == etcdserverpb.RangeRequest_MOD {
		slices.SortFunc(keys, func(a, b string) int { return cmp.Compare(state[a].ModRevision, state[b].ModRevision) })
	}
	if r.SortOrder == etcdserverpb.RangeRequest_DESCEND {
		slices.Reverse(keys)
	}
	for _, key := range keys {
		resp.Count++
		if r.CountOnly || state[key].ModRevision < r.MinModRevision {
			continue
		}
		if r.Limit > 0 && int64(len(resp.Kvs)) == r.Limit {
			resp.More = true
			continue
		}
		kv := proto.CloneOf(state[key])
		if r.KeysOnly {
			kv.Value = nil
		}
		resp.Kvs = append(resp.Kvs, kv)
	}
	return resp
}

// recycled copies b to a buffer that store.ChunkPool overwrites at its release, even if b is short.
func recycled(b []byte) []byte {
	return append((*store.ChunkPool{}.Get(max(len(b), 1<<10)))[:0], b...)
}

// Read implements Reader.
func (m *model) Read(_ context.Context, read *storepb.ReadRequest, _ store.Floor) (store.Result, error) {
	m.reads.Add(1)
	r := &etcdserverpb.RangeRequest{}
	err := proto.Unmarshal(read.Body, r)
	if err != nil {
		return store.Result{}, err
	}
	body, err := proto.Marshal(m.answer(r, m.revision()))
	if len(body) > m.smallBytes {
		m.sent.Add(chunkBytes)
		return store.Result{ReadResult: &storepb.ReadResult{Large: true}}, err
	}
	m.sent.Add(int64(len(body)) + chunkBytes)
	if err == nil && m.between != nil {
		err = m.between()
	}
	return store.Result{ReadResult: &storepb.ReadResult{Body: recycled(body)}}, err
}

// Scan implements Reader. It sends about a tenth of the keys in each chunk.
func (m *model) Scan(_ context.Context, req *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error {
	m.reads.Add(1)
	r := &etcdserverpb.RangeRequest{}
	err := proto.Unmarshal(req.Range, r)
	if err != nil {
		return err
	}
	all := m.answer(r, m.revision())
	m.sent.Add(int64(proto.Size(all)) + chunkBytes)
	for kvs := range slices.Chunk(all.Kvs, 1+len(all.Kvs)/10) {
		chunk, _ := proto.Marshal(&etcdserverpb.RangeResponse{Kvs: kvs})
		err = each(&storepb.ScanChunk{Kvs: recycled(chunk)})
		if err == nil && m.between != nil {
			err = m.between()
		}
		if err != nil {
			return err
		}
	}
	return each(&storepb.ScanChunk{Last: true, Count: all.Count})
}

// open returns a cache at the model's present revision. Its caller may read everything.
func (m *model) open(cfg Config) *Cache {
	c := New(cfg, Deps{
		Reader: m, Log: slog.New(slog.DiscardHandler),
		MayRead: func(context.Context, uint64, []byte, []byte) (bool, error) { return true, nil },
	})
	m.reset(c, len(m.news))
	return c
}

// reset lets the cache continue after some batches.
func (m *model) reset(c *Cache, told int) {
	m.told = told
	c.Reset(bus.Position{At: logid.ID{Epoch: 1, Index: logid.Index(told + 1), Term: 1}, Revision: int64(told + 1), Term: 1})
}

// fill writes the keys with a prefix and the numbers below count, in one revision that no cache is told of.
func (m *model) fill(prefix string, count int) {
	after, r := maps.Clone(m.states[m.revision()]), m.revision()+1
	for i := range count {
		key := fmt.Sprintf("%s%04d", prefix, i)
		after[key] = &mvccpb.KeyValue{Key: []byte(key), Value: []byte(m.padding), CreateRevision: r, ModRevision: r, Version: 1}
	}
	m.states, m.news = append(m.states, after), append(m.news, nil)
}

// runLoads makes the loads that are queued.
func runLoads(ctx context.Context, c *Cache) {
	for _, queue := range []chan *load{c.smallLoads, c.otherLoads} {
		for len(queue) > 0 {
			_ = c.loadMissed(ctx, <-queue) // later reads show the result
		}
	}
}

func list(prefix string) *etcdserverpb.RangeRequest {
	return &etcdserverpb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix))}
}

func get(key string) *etcdserverpb.RangeRequest { return &etcdserverpb.RangeRequest{Key: []byte(key)} }

type failer interface {
	Context() context.Context
	Fatalf(format string, args ...any)
}

// hits reports whether the cache serves a range, and checks the response against the model. Otherwise the
// model serves the range, and the cache learns the cost.
func (m *model) hits(t failer, c *Cache, r *etcdserverpb.RangeRequest) bool {
	a, err := c.Range(t.Context(), r, store.Floor{}, 0)
	if err != nil {
		t.Fatalf("%v: %v", r, err)
	}
	if a == nil {
		m.serve(c, r)
		return false
	}
	got := &etcdserverpb.RangeResponse{}
	err = proto.Unmarshal(a.Ranges[0].AppendBody(nil), got)
	want := m.answer(r, a.Revision)
	if err != nil || !proto.Equal(got, want) {
		t.Fatalf("%v at %d: %v\n got %v\nwant %v", r, a.Revision, err, got, want)
	}
	m.uncached.Add(int64(proto.Size(want)) + chunkBytes)
	return true
}

// serve serves a range that has missed the cache.
func (m *model) serve(c *Cache, r *etcdserverpb.RangeRequest) {
	if r.Revision > m.revision() {
		return
	}
	read := m.respond(r)
	m.sent.Add(int64(len(read.result.Body)) + chunkBytes)
	m.uncached.Add(int64(len(read.result.Body)) + chunkBytes)
	read.report(c)
}

// response is a store's response that the cache has not seen yet.
type response struct {
	request *etcdserverpb.RangeRequest
	floor   store.Floor
	result  *storepb.ReadResult
}

// respond evaluates a range at the present revision.
func (m *model) respond(r *etcdserverpb.RangeRequest) response {
	body, _ := proto.Marshal(m.answer(r, m.revision()))
	read := response{request: r, result: &storepb.ReadResult{Revision: m.revision(), Body: body}}
	if !r.Serializable {
		read.floor = store.Floor{Epoch: 1, Index: logid.Index(m.revision()), Term: 1}
	}
	return read
}

// report passes the response to the cache, and then overwrites it, as the next user of its buffer would.
func (r response) report(c *Cache) {
	c.MissedRead(r.request, r.floor, r.result)
	clear(r.result.Body)
}

// apply writes a key, and gives the cache all batches.
func (m *model) apply(t failer, c *Cache, key string, del bool) {
	m.write(key, del)
	for m.told < len(m.news) {
		err := m.tell(c)
		if err != nil {
			t.Fatalf("%v", err)
		}
	}
}

// preloaded returns a cache that has all keys of the model.
func (m *model) preloaded(t failer, cfg Config) *Cache {
	cfg.Preload = true
	c := m.open(cfg)
	err := c.preload(t.Context())
	if err != nil {
		t.Fatalf("%v", err)
	}
	return c
}
