package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// model is a store with all of its history, and the news of it. Each revision is an
// entry of its own.
type model struct {
	states []map[string]*mvccpb.KeyValue // by revision, from 1
	news   []*buspb.Batch
	told   int // batches that the cache was given
}

func newModel() *model { return &model{states: []map[string]*mvccpb.KeyValue{nil, {}}} }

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
		kv := &mvccpb.KeyValue{Key: []byte(key), Value: fmt.Append(nil, r), CreateRevision: r, ModRevision: r, Version: 1}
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
	keys := slices.Sorted(maps.Keys(state))
	if r.SortTarget == etcdserverpb.RangeRequest_MOD {
		slices.SortFunc(keys, func(a, b string) int { return cmp.Compare(state[a].ModRevision, state[b].ModRevision) })
	}
	if r.SortOrder == etcdserverpb.RangeRequest_DESCEND {
		slices.Reverse(keys)
	}
	for _, key := range keys {
		in := key == string(r.Key)
		if len(r.RangeEnd) > 0 {
			in = key >= string(r.Key) && (string(r.RangeEnd) == "\x00" || key < string(r.RangeEnd))
		}
		if !in {
			continue
		}
		resp.Count++
		if r.CountOnly {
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

var errBroken = errors.New("the scan broke off")

// scan reads at the present revision, key by key, while the world goes on.
func (m *model) scan(t *rapid.T, req *storepb.ScanRequest, each func(*storepb.ScanChunk) error, meanwhile func()) error {
	var r etcdserverpb.RangeRequest
	if err := proto.Unmarshal(req.Range, &r); err != nil {
		return err
	}
	revision := m.revision()
	for _, kv := range m.answer(&r, revision).Kvs {
		chunk, _ := proto.Marshal(&etcdserverpb.RangeResponse{Kvs: []*mvccpb.KeyValue{kv}})
		if err := each(&storepb.ScanChunk{Kvs: chunk, Revision: revision}); err != nil {
			return err
		}
		meanwhile()
		if rapid.IntRange(0, 19).Draw(t, "breaks") == 0 {
			return errBroken
		}
	}
	return each(&storepb.ScanChunk{Revision: revision, Last: true})
}

// TestAnswersAreAStores: whatever the cache answers is what a store answers at the
// revision that the answer names, which is not below the floor.
func TestAnswersAreAStores(t *testing.T) {
	keys := []string{"a", "b", "ba", "c", "d", "e"}
	rapid.Check(t, func(t *rapid.T) {
		m := newModel()
		key := rapid.SampledFrom(keys)
		var c *Cache
		write := func() { m.write(key.Draw(t, "key"), rapid.Bool().Draw(t, "delete")) }
		step := func() {
			if rapid.Bool().Draw(t, "write") {
				write()
			}
			if err := m.tell(c); err != nil {
				t.Fatal(err)
			}
		}
		c = New(Config{
			Bytes:    rapid.SampledFrom([]int64{1 << 20, 6000, 600}).Draw(t, "budget"),
			Prefixes: rapid.SliceOfN(key, 0, 3).Draw(t, "prefixes"),
		}, Deps{
			Log:     slog.New(slog.DiscardHandler),
			MayRead: func(context.Context, uint64, []byte, []byte) (bool, error) { return true, nil },
			Scan: func(_ context.Context, r *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error {
				return m.scan(t, r, each, step)
			},
		})
		reset := func(*rapid.T) {
			m.told = rapid.IntRange(m.told, len(m.news)).Draw(t, "missed")
			r := int64(m.told) + 1
			c.Reset(bus.Position{At: logid.ID{Epoch: 1, Index: logid.Index(r), Term: 1}, Revision: r, Term: 1})
		}
		for range rapid.IntRange(0, 6).Draw(t, "before") {
			write()
		}
		reset(t)
		t.Repeat(map[string]func(*rapid.T){
			"write": func(*rapid.T) { write() },
			"tell":  func(*rapid.T) { step() },
			"reset": reset,
			"load": func(*rapid.T) {
				before := m.revision()
				err := c.load(t.Context())
				overtaken := errors.Is(err, errScanTooOld) && c.Stats().Revision > before
				if err != nil && !errors.Is(err, errBroken) && !overtaken {
					t.Fatal(err)
				}
			},
			"read": func(t *rapid.T) {
				r := &etcdserverpb.RangeRequest{
					Key: []byte(key.Draw(t, "from")), RangeEnd: []byte(rapid.SampledFrom([]string{"", "\x00", "c", "f"}).Draw(t, "end")),
					Limit: rapid.Int64Range(0, 3).Draw(t, "limit"), CountOnly: rapid.Bool().Draw(t, "count"), KeysOnly: rapid.Bool().Draw(t, "keys only"),
					Revision:   max(0, m.revision()-rapid.SampledFrom([]int64{m.revision(), 0, 1, 2, 5}).Draw(t, "back")),
					SortOrder:  etcdserverpb.RangeRequest_SortOrder(rapid.Int32Range(0, 2).Draw(t, "order")),
					SortTarget: rapid.SampledFrom([]etcdserverpb.RangeRequest_SortTarget{etcdserverpb.RangeRequest_KEY, etcdserverpb.RangeRequest_MOD}).Draw(t, "target"),
				}
				at := c.position.Load()
				floor := store.Floor{Index: at.at.Index, Epoch: 1, Revision: at.revision}
				got, err := c.Range(t.Context(), r, floor)
				if err != nil {
					t.Fatal(err)
				}
				if got == nil {
					return
				}
				var resp etcdserverpb.RangeResponse
				if err := proto.Unmarshal(got.Body, &resp); err != nil {
					t.Fatal(err)
				}
				if got.Revision < floor.Revision {
					t.Fatalf("revision %d, floor %d", got.Revision, floor.Revision)
				}
				if want := m.answer(r, got.Revision); !proto.Equal(&resp, want) {
					t.Fatalf("%v at %d:\n got %v\nwant %v", r, got.Revision, &resp, want)
				}
			},
		})
	})
}

// loaded is the cache of an empty store.
func loaded(t *testing.T, cfg Config) *Cache {
	c := New(cfg, Deps{
		Log:     slog.New(slog.DiscardHandler),
		MayRead: func(context.Context, uint64, []byte, []byte) (bool, error) { return true, nil },
		Scan: func(_ context.Context, _ *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error {
			return each(&storepb.ScanChunk{Revision: 1, Last: true})
		},
	})
	c.Reset(bus.Position{At: logid.ID{Epoch: 1, Index: 1, Term: 1}, Revision: 1, Term: 1})
	if err := c.load(t.Context()); err != nil {
		t.Fatal(err)
	}
	return c
}

// TestWhatIsAnsweredFromMemory: a cache that left everything to stores would be right, too.
func TestWhatIsAnsweredFromMemory(t *testing.T) {
	m, c := newModel(), loaded(t, Config{Bytes: 1 << 20, Prefixes: []string{"a/", "c/"}})
	for i := range 1000 {
		m.write(fmt.Sprint("a/", i), false)
	}
	past := m.revision()
	for i := range 90 {
		m.write(fmt.Sprint("a/", 970+i%60), i%4 == 0)
	}
	m.write("b/1", false)
	for range m.news {
		if err := m.tell(c); err != nil {
			t.Fatal(err)
		}
	}
	if it, _, _ := c.keys.Get([]byte("b/1")); it.Exists() {
		t.Error("a key without one of the prefixes is kept")
	}
	type request = etcdserverpb.RangeRequest
	check := func(hit bool, r *request) {
		t.Helper()
		got, err := c.Range(t.Context(), r, store.Floor{})
		if err != nil || hit != (got != nil) {
			t.Fatalf("%v: answered %t, want %t; %v", r, got != nil, hit, err)
		}
		var resp etcdserverpb.RangeResponse
		if hit && (proto.Unmarshal(got.Body, &resp) != nil || got.Revision != m.revision() || !proto.Equal(&resp, m.answer(r, got.Revision))) {
			t.Errorf("%v: at %d %v", r, got.Revision, &resp)
		}
	}
	from, to := []byte("a/"), []byte("a0")
	for _, revision := range []int64{0, past, past + 40} {
		check(true, &request{Key: from, RangeEnd: to, Revision: revision})
		check(true, &request{Key: from, RangeEnd: to, Revision: revision, Limit: 500, KeysOnly: true})
		check(true, &request{Key: from, RangeEnd: to, Revision: revision, CountOnly: true})
		check(true, &request{Key: from, RangeEnd: to, Revision: revision, Limit: 3, SortTarget: etcdserverpb.RangeRequest_MOD, SortOrder: etcdserverpb.RangeRequest_DESCEND})
		for _, key := range []string{"a/1", "a/970", "a/971", "a/1001", "c/never"} {
			check(true, &request{Key: []byte(key), Revision: revision})
		}
	}
	check(false, &request{Key: []byte("b/1")})
	check(false, &request{Key: from, RangeEnd: []byte("c0")})
	check(false, &request{Key: from, RangeEnd: []byte{0}})
	check(false, &request{Key: from, RangeEnd: to, Revision: 2}) // beyond the ring
	check(false, &request{Key: from, Revision: m.revision() + 1})
	if err := c.Accept(&buspb.Batch{Revision: m.revision(), CompactRevision: past + 1}); err != nil {
		t.Fatal(err)
	}
	check(false, &request{Key: from, Revision: past})
	check(true, &request{Key: from, Revision: past + 1})
}

// TestFarPastIsLeftToAStore: one get must not cost a walk over all of a large ring.
func TestFarPastIsLeftToAStore(t *testing.T) {
	m, c := newModel(), loaded(t, Config{Bytes: 1 << 30})
	for range walkKeysMax + 1 {
		m.write("busy", false)
		if err := m.tell(c); err != nil {
			t.Fatal(err)
		}
	}
	for revision, hit := range map[int64]bool{1: false, 2: true} {
		got, err := c.Range(t.Context(), &etcdserverpb.RangeRequest{Key: []byte("absent"), Revision: revision}, store.Floor{})
		if err != nil || hit != (got != nil) {
			t.Errorf("at %d: answered %t, want %t; %v", revision, got != nil, hit, err)
		}
	}
}

// TestNoAnswerWithoutPermission, by the users and roles of the last news.
func TestNoAnswerWithoutPermission(t *testing.T) {
	c := loaded(t, Config{Bytes: 1 << 20})
	if err := c.Accept(&buspb.Batch{Revision: 1, AuthRevision: 7}); err != nil {
		t.Fatal(err)
	}
	for known, want := range map[bool]error{true: errors.New("denied"), false: nil} {
		c.MayRead = func(_ context.Context, version uint64, key, end []byte) (bool, error) {
			if version != 7 || string(key) != "a" || string(end) != "b" {
				t.Errorf("asked for [%s, %s) as of %d", key, end, version)
			}
			return known, want
		}
		got, err := c.Range(t.Context(), &etcdserverpb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")}, store.Floor{})
		if got != nil || !errors.Is(err, want) {
			t.Errorf("users known %t: %v, %v", known, got, err)
		}
	}
}

// TestReadsBesideNews runs with the race detector.
func TestReadsBesideNews(t *testing.T) {
	m := newModel()
	c := loaded(t, Config{Bytes: 1 << 20})
	const writes = 2000
	for i := range writes {
		m.write(fmt.Sprint(i%7), i%11 == 0)
	}
	last := m.revision()
	var readers sync.WaitGroup
	for range 4 {
		readers.Go(func() {
			floor := store.Floor{Epoch: 1}
			for floor.Revision < last {
				a, err := c.Range(t.Context(), &etcdserverpb.RangeRequest{Key: []byte("0"), RangeEnd: []byte{0}}, floor)
				if err != nil {
					t.Error(err)
					return
				}
				if a == nil {
					continue
				}
				var resp etcdserverpb.RangeResponse
				if err := proto.Unmarshal(a.Body, &resp); err != nil || !proto.Equal(&resp, m.answer(&etcdserverpb.RangeRequest{Key: []byte("0"), RangeEnd: []byte{0}}, a.Revision)) {
					t.Errorf("at %d: %v, %v", a.Revision, &resp, err)
					return
				}
				floor.Revision = a.Revision
			}
		})
	}
	for range writes {
		if err := m.tell(c); err != nil {
			t.Error(err)
		}
	}
	readers.Wait()
}

func TestNothingIsAnsweredBelowItsFloor(t *testing.T) {
	c := loaded(t, Config{Bytes: 1 << 20})
	for floor, want := range map[store.Floor]bool{{Epoch: 1, Index: 1, Revision: 1}: true, {Epoch: 1, Index: 2}: false, {Epoch: 2, Index: 1}: false, {Revision: 2}: false} {
		if got, err := c.Range(t.Context(), &etcdserverpb.RangeRequest{Key: []byte("a")}, floor); (got != nil) != want || err != nil {
			t.Errorf("%+v: %v, %v", floor, got, err)
		}
	}
}

func TestAnotherLeadershipDoesNotSatisfyAReadIndex(t *testing.T) {
	c := loaded(t, Config{Bytes: 1 << 20})
	err := c.Accept(&buspb.Batch{At: logid.ID{Epoch: 1, Index: 90, Term: 5, Leadership: 55}.Proto(), Revision: 1})
	if err != nil {
		t.Fatal(err)
	}
	for floor, want := range map[store.Floor]bool{
		{Epoch: 1, Index: 80, Term: 5, Leadership: 55}: true,
		{Epoch: 1, Index: 80, Term: 5, Leadership: 56}: false,
		{Epoch: 1, Index: 80, Term: 4, Leadership: 44}: false,
	} {
		got, err := c.Range(t.Context(), &etcdserverpb.RangeRequest{Key: []byte("a")}, floor)
		if (got != nil) != want || err != nil {
			t.Errorf("%+v: %v, %v", floor, got, err)
		}
	}
}

func TestRangesComeBackWhenKeysFitAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, c := newModel(), loaded(t, Config{Bytes: 8 << 10})
		write := func(from, to int, del bool) {
			for i := from; i < to; i++ {
				m.write(fmt.Sprint(i), del)
				if err := m.tell(c); err != nil {
					t.Fatal(err)
				}
			}
		}
		for i := range 100 {
			write(i, i+1, false)
			write(i, i+1, true)
		}
		if !c.Stats().Complete {
			t.Fatal("keys that are gone have spent the budget")
		}
		time.Sleep(reloadEvery) // synctest's clock
		write(0, 100, false)
		if s := c.Stats(); s.Complete || !s.Ready {
			t.Fatalf("beyond the budget: %+v", s)
		}
		write(10, 100, true)
		all := &etcdserverpb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
		want := m.answer(all, m.revision())
		c.Scan = func(_ context.Context, _ *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error {
			kvs, _ := proto.Marshal(&etcdserverpb.RangeResponse{Kvs: want.Kvs})
			return each(&storepb.ScanChunk{Kvs: kvs, Revision: m.revision(), Last: true})
		}
		if err := c.load(t.Context()); err != nil {
			t.Fatal(err)
		}
		var got etcdserverpb.RangeResponse
		if a, err := c.Range(t.Context(), all, store.Floor{}); a == nil || proto.Unmarshal(a.Body, &got) != nil || !proto.Equal(&got, want) {
			t.Errorf("%v, %v", &got, err)
		}
	})
}
