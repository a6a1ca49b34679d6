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
				must(t, s.Append(engine.Row{Key: row.LeaseKey(id), Value: make([]byte, valueBytes), Stamp: 1}))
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
