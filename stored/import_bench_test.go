package stored_test

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"strconv"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/offline"
)

// putter applies revisions with one put of 256 bytes each. It visits all keys in a scattered order.
type putter struct {
	keys   int64
	lease  int64
	random *rand.ChaCha8
}

func (p putter) apply(b *testing.B, i *offline.Import, revisions int) {
	const prefix, scatter = "/registry/objects/", 7_368_787 // a prime
	events := []*mvccpb.Event{put(prefix, 2, p.lease)}
	item := events[0].Kv
	item.Value = make([]byte, 256)
	for range revisions {
		item.ModRevision = i.Revision() + 1
		item.Key = strconv.AppendInt(item.Key[:len(prefix)], p.keys+item.ModRevision*scatter%p.keys, 10)
		_, _ = p.random.Read(item.Value) // never fails
		if err := i.Apply(item.ModRevision, events); err != nil {
			b.Fatal(err)
		}
	}
}

func emptyImport(b *testing.B) (*offline.Import, string) {
	return openImport(b, offline.RestoreConfig{File: etcdHistory{}.snapshot(b, etcdSnapshot{}), Engine: stored.EngineBadger})
}

// BenchmarkImport applies a million revisions and finishes the store, as a restore of a backup does.
func BenchmarkImport(b *testing.B) {
	const revisions = 1_000_000
	for _, p := range []putter{{keys: 100_000}, {keys: 1_000_000}, {keys: 1_000_000, lease: 1}} {
		b.Run(fmt.Sprintf("keys=%d/leased=%t", p.keys, p.lease != 0), func(b *testing.B) {
			p.random = rand.NewChaCha8([32]byte{})
			for b.Loop() {
				i, _ := emptyImport(b)
				p.apply(b, i, revisions)
				if info := finish(b, i, offline.FinishOptions{}); info.Keys != p.keys {
					b.Fatalf("%d keys", info.Keys)
				}
			}
			var memory runtime.MemStats
			runtime.ReadMemStats(&memory)
			b.ReportMetric(float64(b.N)*revisions/b.Elapsed().Seconds(), "revisions/s")
			b.ReportMetric(float64(memory.HeapSys>>20), "heap-MiB")
		})
	}
}

// BenchmarkImportCutOver measures the steps of a migration with a million keys.
func BenchmarkImportCutOver(b *testing.B) {
	p := putter{keys: 1_000_000, random: rand.NewChaCha8([32]byte{})}
	timed := func(unit string, step func()) {
		start := time.Now()
		step()
		b.ReportMetric(time.Since(start).Seconds()*1000, unit)
	}
	for b.Loop() {
		i, dir := emptyImport(b)
		p.apply(b, i, int(p.keys))
		timed("prepare-ms", func() { noError(b, i.Prepare()) })
		timed("apply-100k-ms", func() { p.apply(b, i, 100_000) })
		timed("finish-ms", func() { finish(b, i, offline.FinishOptions{Shared: true}) })
		c := newImportedCluster(b)
		var r running
		timed("start-ms", func() {
			r = c.start("store", config(stored.EngineBadger, dir))
			c.revision(r.client)
		})
		r.stop()
	}
}

// BenchmarkImportSnapshot restores a snapshot with a million keys.
func BenchmarkImportSnapshot(b *testing.B) {
	p := putter{keys: 1_000_000, random: rand.NewChaCha8([32]byte{})}
	i, dir := emptyImport(b)
	p.apply(b, i, int(p.keys))
	finish(b, i, offline.FinishOptions{})
	file := filepath.Join(b.TempDir(), "snapshot.db")
	_, err := offline.SaveSnapshot(dir, stored.EngineBadger, file, nil, discard, nil)
	noError(b, err)
	for b.Loop() {
		_, err := offline.Restore(offline.RestoreConfig{File: file, DataDir: b.TempDir(), Engine: stored.EngineBadger, Epoch: 2}, discard, nil)
		noError(b, err)
	}
}
