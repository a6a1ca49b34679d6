package rowstore

import (
	"errors"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// The oldest segment is almost all live, and does not fit. Its only garbage is a lease whose tombstone
// is in the last segment. The segments in between are garbage.
func TestCollectOnANearlyFullDisk(t *testing.T) {
	const live, all, valueBytes = 8, 80, 1 << 10
	for name, freesSpace := range map[string]bool{"the disk stays full": false, "the rewrite frees space": true} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, 1, small(onMemory()))
			s := f.store
			for id := range int64(all) {
				must(t, s.Append(engine.Row{Key: row.LeaseKey(id), Value: f.noise(valueBytes), Stamp: 1}))
			}
			for id := range int64(all) {
				if id == 0 || id >= live {
					must(t, s.Append(engine.Row{Key: row.LeaseKey(id), Stamp: 2}))
				}
			}
			must(t, s.Checkpoint(engine.Position{Stamp: 3}))
			_, err := s.PurgeBookkeeping(3, proceed)
			must(t, errors.Join(err, s.Seal()))

			disk, want := s.segmentBytes()+2*valueBytes, error(nil)
			room := func() int64 { return disk - s.segmentBytes() }
			if !freesSpace {
				room, want = func() int64 { return 2 * valueBytes }, ErrNoRoom
			}
			if err := s.Collect(0, room, proceed); !errors.Is(err, want) {
				t.Errorf("Collect returned %v, want %v", err, want)
			}
			if bytes := s.segmentBytes(); bytes > (live+2)*valueBytes || freesSpace && bytes > live*valueBytes {
				t.Errorf("the segments have %d bytes", bytes)
			}
			f.rebuild()
			leases, err := collect(f.store.Iterate(engine.IterOptions{Lower: []byte{row.PrefixLease}, At: 3}), exists)
			if err != nil || len(leases) != live-1 {
				t.Errorf("%d leases exist after a rebuild, want %d: %v", len(leases), live-1, err)
			}
		})
	}
}

// The second round finds segments with so few records that their live sets are lists.
func TestEstimatesAndCollectWithCompression(t *testing.T) {
	const all, valueBytes = 1600, 1 << 10
	f := newFixture(t, 1, small(onMemory()))
	s := f.store
	for id := range int64(all) {
		must(t, s.Append(engine.Row{Key: row.LeaseKey(id), Value: make([]byte, valueBytes), Stamp: 1}))
	}
	if sizes := s.Sizes(); sizes.Disk > all*valueBytes/4 || sizes.Live < all*valueBytes || s.Backlog() < all*valueBytes {
		t.Errorf("the sizes are %+v, and the backlog is %d", sizes, s.Backlog())
	}
	previous := int64(1)
	for _, every := range []int64{200, 400} {
		stamp := engine.Stamp(every)
		for id := int64(0); id < all; id += previous {
			if id%every != 0 {
				must(t, s.Append(engine.Row{Key: row.LeaseKey(id), Stamp: stamp}))
			}
		}
		must(t, s.Checkpoint(engine.Position{Stamp: stamp + 1}))
		_, err := s.PurgeBookkeeping(stamp+1, proceed)
		must(t, errors.Join(err, s.Seal()))
		want := (all/previous - all/every) * valueBytes
		if garbage, _ := s.Garbage(0); garbage < want*9/10 || garbage > want*11/10 {
			t.Errorf("the garbage is %d, want about %d", garbage, want)
		}
		must(t, s.Collect(0, ampleRoom, proceed))
		leases, err := collect(s.Iterate(engine.IterOptions{Lower: []byte{row.PrefixLease}, At: stamp + 1}), exists)
		if err != nil || int64(len(leases)) != all/every || s.plainBytes(0)/valueBytes != all/every {
			t.Errorf("%d leases take %d bytes, want %d leases: %v", len(leases), s.plainBytes(0), all/every, err)
		}
		previous = every
	}
}
