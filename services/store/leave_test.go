package store_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/store"
)

// Dial is the fabric's, but for stores that are cut off.
func (e *echoes) Dial(addr string, class dial.Class) (grpc.ClientConnInterface, error) {
	conn, err := e.fabric.Dial(addr, class)
	for id, s := range e.stores {
		if address(id) == addr && s.cut.Load() {
			return connecting{conn}, err
		}
	}
	return conn, err
}

// connecting is a connection whose packets are lost: gRPC opens no stream until it has given up.
type connecting struct{ grpc.ClientConnInterface }

func (connecting) NewStream(ctx context.Context, _ *grpc.StreamDesc, _ string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	<-ctx.Done()
	return nil, ctx.Err()
}

// TestStoreIsLeftWithinASecondAndTakenBack with the default limits, by a clock that a busy
// machine does not move. A partition of a connection that stands looks like a store that is stuck.
func TestStoreIsLeftWithinASecondAndTakenBack(t *testing.T) {
	for name, set := range map[string]func(e *echoes, ill bool){
		"dead": func(e *echoes, ill bool) {
			if ill {
				e.stores[1].server.Stop()
			} else {
				e.serve(1)
			}
		},
		"stuck":       func(e *echoes, ill bool) { e.stores[1].silent.Store(ill) },
		"partitioned": func(e *echoes, ill bool) { e.stores[1].cut.Store(ill) },
		"overloaded":  func(e *echoes, ill bool) { e.stores[1].late.Store(ill) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e, ctx := newEchoes(t, store.ReaderConfig{Prefer: 1}), within(t)
				answerer := func(within time.Duration) uint64 {
					t.Helper()
					began := time.Now()
					r, err := e.reader.Read(ctx, ask("x"), store.Floor{})
					if took := time.Since(began); err != nil || took > within {
						t.Fatalf("a read took %v: %v", took, err)
					}
					return r.Member
				}
				set(e, true)
				if answerer(time.Second) == 1 || answerer(0) == 1 { // the second does not try it first
					t.Fatal("the store is not left")
				}
				set(e, false)
				for tick := time.Tick(100 * time.Millisecond); answerer(time.Second) != 1; <-tick {
					if ctx.Err() != nil {
						t.Fatal("the store is not taken back")
					}
				}
			})
		})
	}
}

// frozen is a store that sends so many chunks, and then neither chunks nor heartbeats. It
// answers small questions still, as one does that is only cut off from the log.
type frozen struct {
	*echo
	chunks int
}

func (f frozen) Observe(_ *storepb.ObserveRequest, stream storepb.Store_ObserveServer) error {
	for clock.Sleep(stream.Context(), 100*time.Millisecond) == nil {
		if f.scans.Load() == 0 {
			_ = stream.Send(&storepb.Heartbeat{}) // the context tells
		}
	}
	return nil
}

func (f frozen) Scan(_ *storepb.ScanRequest, stream storepb.Store_ScanServer) error {
	f.scans.Add(1)
	for range f.chunks {
		_ = stream.Send(&storepb.ScanChunk{})
	}
	<-stream.Context().Done()
	return stream.Context().Err()
}

func TestScanLeavesAnEjectedStore(t *testing.T) {
	for chunks, want := range []error{nil, errs.ErrNotReady} {
		synctest.Test(t, func(t *testing.T) {
			e := newEchoes(t, store.ReaderConfig{Prefer: 1})
			s := e.stores[1]
			s.server.Stop()
			s.server = e.fabric.Server(address(1))
			storepb.RegisterStoreServer(s.server, frozen{s, chunks})
			time.Sleep(time.Second) // synctest's clock
			began := time.Now()
			err := e.reader.Scan(within(t), &storepb.ScanRequest{}, func(*storepb.ScanChunk) error { return nil })
			if !errors.Is(err, want) || time.Since(began) > time.Second || s.scans.Load() != 1 {
				t.Errorf("after %d chunks and %v: %v", chunks, time.Since(began), err)
			}
		})
	}
}
