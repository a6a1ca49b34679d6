package rowstore

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/badger"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// benchStore writes keys of 35 bytes with values of 256 bytes.
type benchStore struct {
	*Store
	stamp engine.Stamp
	value []byte
}

func benchKey(i int) []byte {
	return fmt.Appendf(make([]byte, 0, 36), "k/registry/pods/ns-%04d/pod-%08d", i%1000, i)
}

func (s *benchStore) put(b *testing.B, key []byte) {
	if _, _, err := s.Get(key, s.stamp); err != nil && err != engine.ErrNotFound { //nolint:errorlint // Get does not wrap it
		b.Fatal(err)
	}
	s.stamp++
	h := row.History{Stamp: uint64(s.stamp), Changes: []row.Change{{Key: key[1:]}}}
	value := kv.Encode(&keyspace.Item{Key: key[1:], Value: s.value, Create: 1, Mod: int64(s.stamp), Version: 1})
	err := s.Append(engine.Row{Key: key, Value: value, Stamp: s.stamp})
	if err == nil {
		err = s.Append(engine.Row{Key: row.HistoryKey(int64(s.stamp)), Value: h.Encode(), Stamp: s.stamp})
	}
	if err == nil && s.Full() {
		err = s.Checkpoint(engine.Position{Stamp: s.stamp})
	}
	if err != nil {
		b.Fatal(err)
	}
}

// BenchmarkStore shows how the costs depend on the number of keys, on Badger and with nothing
// cached above the row store. A put includes the read of the previous version and its share of
// the checkpoints. The flag -full adds 10,000,000 keys.
func BenchmarkStore(b *testing.B) {
	sizes := []int{100_000, 1_000_000}
	if *full {
		sizes = append(sizes, 10_000_000)
	}
	for _, keys := range sizes {
		b.Run(fmt.Sprint(keys), func(b *testing.B) {
			c := onBadger(b)
			c.LookupBytes = 256 << 20
			c.OpenIndex = func(dir string, _ func(error)) (engine.Engine, error) {
				return badger.Open(dir, badger.DefaultConfig(), discard)
			}
			s := &benchStore{Store: newFixture(b, 1, c).store, value: make([]byte, 256)}
			for i := range keys {
				s.put(b, benchKey(i))
			}
			b.Run("get", func(b *testing.B) {
				for b.Loop() {
					if _, _, err := s.Get(benchKey(rand.IntN(keys)), s.stamp); err != nil {
						b.Fatal(err)
					}
				}
			})
			b.Run("page of 500", func(b *testing.B) {
				for b.Loop() {
					it := s.Iterate(engine.IterOptions{Lower: benchKey(rand.IntN(900)), Upper: allKeys[1], At: s.stamp})
					for range 500 {
						if !it.Next() {
							b.Fatal(it.Err())
						}
					}
					it.Close()
				}
			})
			b.Run("put", func(b *testing.B) {
				for b.Loop() {
					s.put(b, benchKey(rand.IntN(keys)))
				}
			})
			b.Run("purge and collect", func(b *testing.B) {
				for b.Loop() {
					b.StopTimer()
					for range keys / 2 {
						s.put(b, benchKey(rand.IntN(keys)))
					}
					must(b, s.Checkpoint(engine.Position{Stamp: s.stamp}))
					b.StartTimer()
					_, err := s.Purge(s.stamp, proceed)
					must(b, err)
					must(b, s.Seal())
					must(b, s.Collect(int64(s.stamp), ampleRoom, proceed))
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*keys), "ns/key")
			})
		})
	}
}
