package cache

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// missedOnce returns a cache whose next miss of "key" is the second. The key has had two versions. The cache holds
// another key, so it keeps the recent revisions.
func missedOnce(t *testing.T) (*model, *Cache) {
	t.Helper()
	m := newModel()
	c := m.open(Config{Bytes: 1 << 20})
	m.warm(t, c, get("other"))
	m.apply(t, c, "key", false)
	m.apply(t, c, "key", false)
	m.hits(t, c, get("key"))
	return m, c
}

// checkTaken fails unless the cache has "key" exactly if it should have taken it. Otherwise a load must add the key.
func (m *model) checkTaken(t *testing.T, c *Cache, want bool) {
	t.Helper()
	if c.lacks(get("key")) == want {
		t.Fatalf("the key was taken: %t", !want)
	}
	before := m.reads.Load()
	runLoads(t.Context(), c)
	if want && m.reads.Load() != before {
		t.Error("the key was read again")
	}
	if !m.hits(t, c, get("key")) {
		t.Error("the key is not cached")
	}
	m.apply(t, c, "other", false) // the change feed catches up
	m.hits(t, c, get("key"))
	checkSegments(t, c)
}

func TestOnlyTheCurrentVersionOfOneKeyIsTaken(t *testing.T) {
	type request = etcdserverpb.RangeRequest
	for name, test := range map[string]struct {
		r     *request
		taken bool
	}{
		"get":               {&request{}, true},
		"filter that keeps": {&request{MinModRevision: 3}, true},
		"filter that omits": {&request{MinModRevision: 4}, false},
		"keys only":         {&request{KeysOnly: true}, false},
		"count only":        {&request{CountOnly: true}, false},
		"old revision":      {&request{Revision: 2}, false},
		"serializable":      {&request{Serializable: true}, false},
	} {
		t.Run(name, func(t *testing.T) {
			m, c := missedOnce(t)
			test.r.Key = []byte("key")
			m.respond(test.r).report(c)
			m.checkTaken(t, c, test.taken)
		})
	}
}

func TestFirstKeyOfARangeIsNotTaken(t *testing.T) {
	m, c := missedOnce(t)
	m.apply(t, c, "key2", false)
	first := list("key")
	first.Limit = 1
	m.warm(t, c, first)
	if !m.hits(t, c, list("key")) {
		t.Error("the range is not cached")
	}
}

func TestResponseAheadOfTheFeed(t *testing.T) {
	for written, taken := range map[string]bool{"other": true, "key": false} {
		t.Run(written, func(t *testing.T) {
			m, c := missedOnce(t)
			m.write(written, false)
			m.respond(get("key")).report(c)
			m.checkTaken(t, c, taken)
		})
	}
}

func TestResponseBehindTheFeed(t *testing.T) {
	for name, test := range map[string]struct {
		advance func(*testing.T, *model, *Cache)
		taken   bool
	}{
		"another key": {func(t *testing.T, m *model, c *Cache) { m.apply(t, c, "other", false) }, true},
		"put":         {func(t *testing.T, m *model, c *Cache) { m.apply(t, c, "key", false) }, false},
		"delete":      {func(t *testing.T, m *model, c *Cache) { m.apply(t, c, "key", true) }, false},
		"forgotten put": {func(t *testing.T, m *model, c *Cache) {
			m.apply(t, c, "key", false)
			m.padding = strings.Repeat("v", int(c.recentRoom))
			m.apply(t, c, "large", false)
		}, false},
		"put in a gap": {func(_ *testing.T, m *model, c *Cache) {
			m.write("key", false)
			m.reset(c, len(m.news))
		}, false},
		"omitted put": {func(t *testing.T, m *model, c *Cache) {
			m.write("key", false)
			b := m.news[m.told]
			b.Revisions = nil
			b.Omitted = &buspb.KeySummary{Length: 3, Prefixes: [][]byte{[]byte("key")}}
			err := m.tell(c)
			if err != nil {
				t.Fatal(err)
			}
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			m, c := missedOnce(t)
			read := m.respond(get("key"))
			test.advance(t, m, c)
			read.report(c)
			m.checkTaken(t, c, test.taken)
		})
	}
}

// The revisions of the response and of the cache are equal, so only their positions can show that the histories differ.
func TestResponseOfAnotherHistoryIsNotTaken(t *testing.T) {
	readIndex := logid.ID{Epoch: 2, Index: 30, Term: 5, Leadership: 55}
	for at, taken := range map[logid.ID]bool{
		{Epoch: 2, Index: 20, Term: 5, Leadership: 55}: true,
		{Epoch: 2, Index: 40, Term: 5, Leadership: 55}: true,
		{Epoch: 1, Index: 30, Term: 5, Leadership: 55}: false,
		{Epoch: 3, Index: 30, Term: 5, Leadership: 55}: false,
		{Epoch: 2, Index: 20, Term: 4, Leadership: 44}: false,
		{Epoch: 2, Index: 40, Term: 6, Leadership: 66}: false,
		{Epoch: 2, Index: 30, Term: 5, Leadership: 56}: false,
	} {
		t.Run(fmt.Sprint(at, " ", at.Leadership), func(t *testing.T) {
			m, c := missedOnce(t)
			read := m.respond(get("key"))
			read.floor = store.FloorAt(readIndex, 0)
			c.Reset(bus.Position{At: at, Revision: m.revision()})
			read.report(c)
			m.checkTaken(t, c, taken)
		})
	}
}

func TestTakenKeyNeedsPermission(t *testing.T) {
	m, c := missedOnce(t)
	m.respond(get("key")).report(c)
	denied := errors.New("denied")
	c.MayRead = func(context.Context, uint64, []byte, []byte) (bool, error) { return true, denied }
	got, err := c.Range(t.Context(), get("key"), store.Floor{}, 0)
	if got != nil || !errors.Is(err, denied) {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestTakenKeysEvictOnlyUnusedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = 100
		m := newModel()
		m.padding = strings.Repeat("v", 8<<10)
		m.fill("a/", keys)
		m.fill("b/", 1)
		c := m.open(Config{Bytes: keys / 2 * 8 << 10})
		for i := range keys {
			m.warm(t, c, get(fmt.Sprintf("a/%04d", i)))
		}
		if c.lacks(get("a/0000")) || m.warm(t, c, get("b/0000")) {
			t.Errorf("a key in use was evicted: %+v", c.Stats())
		}
		time.Sleep(2 * protectedTime)
		m.hits(t, c, get("a/0000"))
		if !m.warm(t, c, get("b/0000")) || c.lacks(get("a/0000")) || m.reads.Load() != 0 {
			t.Errorf("after %d reads: %+v", m.reads.Load(), c.Stats())
		}
		checkSegments(t, c)
	})
}
