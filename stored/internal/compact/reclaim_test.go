package compact_test

import (
	"context"
	"encoding/hex"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

func (s *store) checkpoint() {
	s.t.Helper()
	if err := s.Checkpoint(); err != nil {
		s.t.Fatal(err)
	}
}

func TestFullDiskReclaimsLittleGarbageOnce(t *testing.T) {
	if testing.Short() {
		t.Skip("fills a disk")
	}
	synctest.Test(t, func(t *testing.T) {
		const keys, overwritten, valueBytes = 40, 10, 1 << 20
		s := open(t, rowstoretest.Memory(t))
		for i := range keys + overwritten {
			s.Apply(storetest.Put(fmt.Sprint("key", i%keys), rowstoretest.Noise(valueBytes)))
		}
		s.compactTo(s.View().Revision)
		var syncs atomic.Int64 // a purge and a rewrite each begin with a checkpoint
		s.compactor.Sync = func(context.Context, logid.Index) error { syncs.Add(1); return s.Checkpoint() }
		s.free.Store(ampleBytes + (overwritten+1)*valueBytes)
		stop := s.start(t.Context())
		if size := s.Rows.Sizes().Disk; !s.finished() || size < (keys+overwritten)*valueBytes {
			t.Errorf("with enough headroom: finished %v, and the store has %d MiB", s.finished(), size>>20)
		}

		s.free.Store(ampleBytes + (overwritten-1)*valueBytes) // NOSPACE is not raised yet
		settle()
		if size := s.Rows.Sizes().Disk; size > (keys+1)*valueBytes {
			t.Errorf("the store has %d MiB for %d MiB of keys", size>>20, keys*valueBytes>>20)
		}

		s.free.Store(ampleBytes / 2)
		syncs.Store(0)
		settle()
		if err := stop(); err != nil || syncs.Load() > 0 {
			t.Errorf("without garbage: %d rewrites, %v", syncs.Load(), err)
		}
	})
}

func TestBookkeepingIsReclaimedWithoutACompaction(t *testing.T) {
	if testing.Short() {
		t.Skip("applies many commands")
	}
	gateway := func(i int) []*logpb.Command {
		g := &logpb.Gateway{Name: "g", Lease: 7, Ttl: 60, Watchers: int64(i), ClientUrls: []string{hex.EncodeToString([]byte(rowstoretest.Noise(500)))}}
		return []*logpb.Command{storetest.Command(logpb.Command_GATEWAY, g)}
	}
	leases := func(i int) []*logpb.Command { return []*logpb.Command{grant(int64(100 + i)), revoke(int64(100 + i))} }
	for name, c := range map[string]struct {
		commands func(i int) []*logpb.Command
		n        int
		prefix   byte
	}{
		"leases":   {leases, 70_000, row.PrefixLease},
		"gateways": {gateway, 4000, row.PrefixGateway},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := open(t, rowstoretest.Memory(t).WithDefaultSizes())
				s.Apply(storetest.Put("k", "2"), grant(1), attach("k", 1))
				var commands []*logpb.Command
				for i := range c.n {
					commands = append(commands, c.commands(i)...)
				}
				s.Apply(commands...)
				s.checkpoint()
				s.run()
				if size := s.Rows.Sizes().Live; size > 64<<10 {
					t.Errorf("%d KiB are in use", size>>10)
				}

				s.disk.DropIndex(t) // so that the versions are those of the segments
				s = open(t, s.disk)
				if versions := s.rows(true, version, c.prefix); len(versions) > 2 {
					t.Errorf("the segments hold %d versions", len(versions))
				}
				if it, err := s.At(2).Get([]byte("k")); err != nil || string(it.Value) != "2" {
					t.Errorf("the key at its first revision: %q, %v", it.Value, err)
				}
				if _, ok, err := mvcc.StoredLease(s.Rows, 1, s.View().Stamp); !ok {
					t.Errorf("the lease of the key is gone: %v", err)
				}
			})
		})
	}
}

func TestBookkeepingPurgeWaitsForExports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, rowstoretest.Memory(t))
		s.Apply(grant(1), revoke(1), grant(2), grant(3))
		exported := make(chan struct{})
		s.compactor.Begin = func(_ context.Context, _ engine.Stamp, begin func()) error {
			<-exported
			begin()
			return nil
		}
		s.compactor.Defragment()
		stop := s.start(t.Context())
		s.wantVersions(row.PrefixLease, "-1", "1", "2", "3")
		close(exported)
		settle()
		if err := stop(); err != nil {
			t.Error(err)
		}
		s.wantVersions(row.PrefixLease, "2", "3")
	})
}
