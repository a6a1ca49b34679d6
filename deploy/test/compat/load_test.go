package compat

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const loadPrefix = "load/"

// load is a set of writers that record every acknowledged write. Each write puts a new key whose
// value equals the key, so no later write can hide a lost one.
type load struct {
	cancel  context.CancelFunc
	writers sync.WaitGroup

	mu        sync.Mutex
	revisions map[string]int64 // of the acknowledged writes, by key
	counts    []int            // of the acknowledged writes, by writer
	err       error            // of the latest failed write
}

// startLoad starts one writer for each client. A writer pauses between writes to limit its CPU use.
func startLoad(t *testing.T, pause time.Duration, clients []*clientv3.Client) *load {
	ctx, cancel := context.WithCancel(t.Context())
	l := &load{cancel: cancel, revisions: map[string]int64{}, counts: make([]int, len(clients))}
	for writer, client := range clients {
		l.writers.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				l.put(ctx, client, writer, fmt.Sprintf("%s%d/%d", loadPrefix, writer, n))
				time.Sleep(pause)
			}
		})
	}
	t.Cleanup(l.stop)
	return l
}

func (l *load) put(ctx context.Context, client *clientv3.Client, writer int, key string) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	resp, err := client.Put(ctx, key, key)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.err = err
		return
	}
	l.revisions[key] = resp.Header.Revision
	l.counts[writer]++
}

func (l *load) stop() {
	l.cancel()
	l.writers.Wait()
}

// acknowledged returns the revisions of the acknowledged writes, by key.
func (l *load) acknowledged() map[string]int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.revisions)
}

func (l *load) count(writer int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.counts[writer]
}

func (l *load) lastError() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

// waitWrites waits until each of the given writers has completed a few more writes.
func (l *load) waitWrites(t *testing.T, c *cluster, writers ...int) {
	t.Helper()
	want := map[int]int{}
	for _, writer := range writers {
		want[writer] = l.count(writer) + 3
	}
	c.eventually(t, "more writes", func(context.Context) error {
		for writer, count := range want {
			if l.count(writer) < count {
				return fmt.Errorf("writer %d makes no progress; the latest error of any writer: %w", writer, l.lastError())
			}
		}
		return nil
	})
}

// requireStored checks that a member serves every acknowledged write, at its acknowledged revision.
func (l *load) requireStored(t *testing.T, c *cluster, m *member) {
	t.Helper()
	missing := l.acknowledged()
	var resp *clientv3.GetResponse
	c.eventually(t, "the keys at "+m.name, func(ctx context.Context) (err error) {
		resp, err = m.client.Get(ctx, loadPrefix, clientv3.WithPrefix())
		return err
	})
	for _, kv := range resp.Kvs {
		if key := string(kv.Key); missing[key] == kv.ModRevision && string(kv.Value) == key && kv.Version == 1 {
			delete(missing, key)
		}
	}
	for key, revision := range missing {
		t.Fatalf("%s has lost or changed %d acknowledged writes, among them %s of revision %d", m.name, len(missing), key, revision)
	}
}
