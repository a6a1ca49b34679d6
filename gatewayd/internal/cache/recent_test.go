package cache

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/store"
)

// smallCacheBytes has room for 128 KiB of recent revisions, and keeps quietBytesMax of them without a need.
const (
	smallCacheBytes = 1 << 20
	quietBytesMax   = 8 << 10
)

// withPrefix returns a model with 30 keys of 1,000 bytes under p/.
func withPrefix() *model {
	m := newModel()
	m.padding = strings.Repeat("v", 1000)
	m.fill("p/", 30)
	return m
}

// churn writes several times quietBytesMax to the prefix, and returns the revision before these writes.
func (m *model) churn(t *testing.T, c *Cache) (before int64) {
	before = m.revision()
	for range 20 {
		m.apply(t, c, "p/0020", false)
	}
	return before
}

func listAt(revision int64) *etcdserverpb.RangeRequest {
	r := list("p/")
	r.Revision = revision
	return r
}

func TestReadsOfThePresentKeepFewRevisions(t *testing.T) {
	m := withPrefix()
	c := m.open(Config{Bytes: smallCacheBytes})
	limited := get("p/0020")
	limited.Limit = 1
	for range 10 {
		if !m.warm(t, c, list("p/")) || !m.hits(t, c, limited) {
			t.Fatal("the keys are not cached")
		}
		m.churn(t, c)
	}
	if c.mu.recent.bytes > quietBytesMax {
		t.Errorf("the recent revisions take %d bytes", c.mu.recent.bytes)
	}
	if !m.hits(t, c, listAt(m.revision()-1)) {
		t.Error("the previous revision is not cached")
	}
}

func TestRevisionsAreKeptWhileReadsNeedThem(t *testing.T) {
	page := list("p/")
	page.Limit = pageKeys
	for name, read := range map[string]func(*testing.T, *model, *Cache){
		"first page":   func(t *testing.T, m *model, c *Cache) { m.hits(t, c, page) },
		"old revision": func(t *testing.T, m *model, c *Cache) { m.hits(t, c, listAt(1)) },
		"transaction": func(t *testing.T, m *model, c *Cache) {
			m.hitsTxn(t, c, &etcdserverpb.TxnRequest{Success: opsOf(listAt(m.revision()))})
		},
		"first page of a stream": func(t *testing.T, _ *model, c *Cache) {
			_, _ = c.Range(t.Context(), list("p/"), store.Floor{}, 5000) // only the later read is checked
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			const needed = time.Duration(pastNeededFor) * tick
			m := withPrefix()
			c := m.open(Config{Bytes: smallCacheBytes})
			m.warm(t, c, list("p/"))
			read(t, m, c)
			time.Sleep(needed - time.Second)
			m.hits(t, c, list("p/")) // a write would drop idle keys
			if !m.hits(t, c, listAt(m.churn(t, c))) {
				t.Errorf("%s: the past is not cached", name)
			}
			time.Sleep(needed)
			m.hits(t, c, list("p/"))
			m.churn(t, c)
			if c.mu.recent.bytes > quietBytesMax || c.lacks(list("p/")) {
				t.Errorf("%s: %d bytes of revisions remain; %+v", name, c.mu.recent.bytes, c.Stats())
			}
		})
	}
}

func TestLoadSurvivesHeavyWrites(t *testing.T) {
	for _, r := range []*etcdserverpb.RangeRequest{get("p/0020"), list("p/")} {
		m := withPrefix()
		c := m.open(Config{Bytes: smallCacheBytes})
		m.between = func() error {
			m.between = nil
			m.churn(t, c)
			return nil
		}
		// A scan that the writes overtake would continue with further reads.
		if !m.warm(t, c, r) || m.reads.Load() > 2 {
			t.Errorf("%v after %d reads: %+v", r, m.reads.Load(), c.Stats())
		}
	}
}

func TestPreloadedCacheServesTheFirstReadOfThePast(t *testing.T) {
	m := withPrefix()
	c := m.preloaded(t, Config{Bytes: smallCacheBytes})
	if !m.hits(t, c, listAt(m.churn(t, c))) {
		t.Error("the past is not cached")
	}
}
