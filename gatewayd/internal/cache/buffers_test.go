package cache

import (
	"bytes"
	"context"
	"testing"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store"
)

// recorder is a model that records the buffers of its results.
type recorder struct {
	*model
	buffers [][]byte
}

func (r *recorder) Read(ctx context.Context, read *storepb.ReadRequest, floor store.Floor) (store.Result, error) {
	result, err := r.model.Read(ctx, read, floor)
	r.buffers = append(r.buffers, result.GetBody())
	return result, err
}

func (r *recorder) Scan(ctx context.Context, req *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error {
	return r.model.Scan(ctx, req, func(chunk *storepb.ScanChunk) error {
		r.buffers = append(r.buffers, chunk.Kvs)
		return each(chunk)
	})
}

func TestLoadCopiesAndReleasesTheBuffersOfTheStore(t *testing.T) {
	for name, smallBytes := range map[string]int{"read": 1 << 20, "scan": 0} {
		t.Run(name, func(t *testing.T) {
			m := newModel()
			m.smallBytes = smallBytes
			m.fill("key/", 20)
			c := m.open(Config{Bytes: 1 << 20, Preload: true})
			r := &recorder{model: m}
			c.Reader = r
			err := c.preload(t.Context())
			if err != nil || !m.hits(t, c, list("key/")) {
				t.Fatalf("the keys were not loaded: %v", err)
			}
			for i, b := range r.buffers {
				if bytes.Contains(b, []byte("key/")) {
					t.Errorf("buffer %d was not released", i)
				}
			}
		})
	}
}

// A key that pointed into its event would keep the whole batch in memory, which the cache does not count.
func TestKeysShareNoMemoryWithTheChangeFeed(t *testing.T) {
	m := newModel()
	c := m.open(Config{Bytes: 1 << 20, Preload: true})
	m.write("key/during the load", false)
	m.between = func() error { return m.tell(c) }
	err := c.preload(t.Context())
	m.apply(t, c, "key/after the load", false)
	for _, b := range m.news {
		clear(b.Revisions[0].Events[0].Kv)
	}
	if err != nil || !m.hits(t, c, list("key/")) {
		t.Errorf("the keys were not loaded: %v", err)
	}
}
