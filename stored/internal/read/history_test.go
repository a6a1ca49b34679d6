package read

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

const getTakes = 10 * time.Microsecond

// slowEngine has every key, after a while.
type slowEngine struct{ engine.Engine }

func (slowEngine) Get(key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	time.Sleep(getTakes) // synctest's clock
	return key, at, nil
}

type chunks struct {
	grpc.ServerStream
	each func(*storepb.HistoryChunk)
}

func (chunks) Context() context.Context             { return context.Background() }
func (c chunks) Send(m *storepb.HistoryChunk) error { c.each(m); return nil }

func TestWhoRestsWhileReadingHistory(t *testing.T) {
	const revisions, far = 5000, 1_000_000
	e := memory.New()
	defer e.Close()
	for revision := int64(1); revision <= revisions; revision++ {
		h := row.History{Changes: []row.Change{{Key: []byte("a")}}}
		if err := e.Commit(engine.Position{}, []engine.Row{{Key: row.HistoryKey(revision), Value: h.Encode()}}); err != nil {
			t.Fatal(err)
		}
	}
	for name, c := range map[string]struct {
		cores, behind, writesPerSecond int
		rests                          bool
	}{
		"far behind some writes": {2, far, 500, true},
		"without writes":         {2, far, 0, false},
		"behind a flood":         {2, far, 30_000, false},
		"nearly there":           {2, revisions, 500, false},
		"with cores to spare":    {8, far, 500, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, next := time.Now(), int64(1)
			view := func() mvcc.View {
				return mvcc.View{Meta: row.Meta{Revision: int64(c.behind) + int64(time.Since(began).Seconds()*float64(c.writesPerSecond))}}
			}
			state := mvcc.New(keyspace.New(keyspace.Config{}), slowEngine{e}, view())
			s := NewServer(state, nil, Metrics{Histories: prometheus.NewCounter(prometheus.CounterOpts{})})
			s.scans = make(chan struct{}, c.cores/2)
			err := s.History(&storepb.HistoryRequest{Key: []byte("a"), From: 1, To: revisions}, chunks{each: func(m *storepb.HistoryChunk) {
				for _, r := range m.Revisions {
					if r.Revision != next {
						t.Fatalf("%s: revision %d, want %d", name, r.Revision, next)
					}
					next++
				}
				state.Publish(view())
			}})
			const worked = revisions * getTakes
			if rested := time.Since(began) - worked; err != nil || next != revisions+1 || c.rests && rested < 2*worked || !c.rests && rested > 0 {
				t.Errorf("%s: came to %d, worked %v and rested %v: %v", name, next, worked, rested, err)
			}
		})
	}
}
