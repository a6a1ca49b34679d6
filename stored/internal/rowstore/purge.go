package rowstore

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

const (
	// purgeStepBlocks is how many blocks a purge reads while checkpoints wait for it.
	purgeStepBlocks = 128
	// purgeNamesBytes limits the memory for the versions that wait to be named to the engine.
	purgeNamesBytes = 4 << 20
)

// Purge removes the versions from the index that are obsolete at a floor, and returns their number.
// The floor must be at or below the last checkpoint. Reads below it fail with ErrPurged from now on.
// Purge calls proceed between its steps, and stops if proceed returns an error.
func (s *Store) Purge(floor engine.Stamp, proceed func() error) (versions int64, err error) {
	s.purgeMu.Lock()
	defer s.purgeMu.Unlock()
	if floor == 0 || floor < s.floors.Load().keys {
		return 0, nil
	}
	return s.raiseFloors(floors{keys: floor, bookkeeping: floor}, proceed)
}

// PurgeBookkeeping is Purge for all rows except the users' keys and their history, which stay
// readable below the floor.
func (s *Store) PurgeBookkeeping(floor engine.Stamp, proceed func() error) (versions int64, err error) {
	s.purgeMu.Lock()
	defer s.purgeMu.Unlock()
	s.bookkeepingEnd = s.view.Load().indexed
	return s.raiseFloors(floors{bookkeeping: floor}, proceed)
}

// raiseFloors purges all blocks. It lowers no floor. The caller holds purgeMu.
func (s *Store) raiseFloors(f floors, proceed func() error) (versions int64, err error) {
	if synced := s.Synced().Stamp; f.bookkeeping > synced {
		return 0, fmt.Errorf("rowstore: the purge stamp %d is above the synced stamp %d", f.bookkeeping, synced)
	}
	f = f.raisedTo(*s.floors.Load())
	s.floors.Store(&f)
	p := purge{store: s, floors: f}
	for to := (*bound)(nil); err == nil; {
		if to, err = p.step(to); err != nil {
			return p.versions, s.Report(err)
		}
		switch err = proceed(); {
		case to == nil:
			return p.versions, p.finish()
		case err != nil || p.namesBytes >= purgeNamesBytes:
			if err := p.release(); err != nil {
				return p.versions, err
			}
		}
	}
	return p.versions, err
}

// purge is one run of Purge.
type purge struct {
	store    *Store
	floors   floors
	versions int64
	// names has the newest obsolete version of each key.
	names      []engine.Version
	namesBytes int
}

// step raises the floor of the blocks before a bound, or of the last blocks if to is nil, and joins
// the small ones. It returns the bound for the next step, or nil. The steps run backwards, so the
// older versions of a key always disappear before the newer ones.
func (p *purge) step(to *bound) (*bound, error) {
	s := p.store
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	v := s.view.Load()
	end := len(v.blocks)
	if to != nil {
		end = v.find(*to)
	}
	start := end
	for affected := 0; start > 0 && affected < purgeStepBlocks; {
		if start--; p.affects(v, start) {
			affected++
		}
	}
	var purged []*block
	for i := start; i < end; i++ {
		b := v.blocks[i]
		if p.affects(v, i) {
			entries, err := s.verify(b, v.limit(i))
			if err != nil {
				return nil, err
			}
			b = p.raise(b, entries)
			s.cache.remove(b.lookup)
		}
		purged = p.appendOrJoin(purged, b)
	}
	s.publish(func(v *view) { v.setBlocks(slices.Concat(v.blocks[:start], purged, v.blocks[end:])) })
	if start == 0 {
		return nil, nil
	}
	return &v.blocks[start].first, nil
}

// affects reports whether the new floors may change block i. A block without a version at or above a
// floor is the same at every higher floor.
func (p *purge) affects(v *view, i int) bool {
	b := v.blocks[i]
	keys, bookkeeping := v.kinds(i)
	raises := func(from, to engine.Stamp) bool { return b.rows > 0 && from < to && b.changed >= from }
	return keys && raises(b.floors.keys, p.floors.keys) || bookkeeping && raises(b.floors.bookkeeping, p.floors.bookkeeping)
}

// raise returns a block without the entries that are obsolete at the new floors.
func (p *purge) raise(old *block, entries []entry) *block {
	b, o := *old, old.obsolescenceAt(p.floors)
	b.floors, b.summary = p.floors, summary{}
	for i := range entries {
		e := &entries[i]
		if !o.obsolete(e) {
			b.add(e)
			continue
		}
		p.versions++
		// The previous step may have named an older version of the same key.
		if n := len(p.names); n == 0 || !bytes.Equal(p.names[n-1].Key, e.key) || p.names[n-1].Stamp < e.stamp {
			p.names = append(p.names, engine.Version{Key: bytes.Clone(e.key), Stamp: e.stamp})
			p.namesBytes += len(e.key) + entryOverheadBytes
		}
	}
	return &b
}

func (p *purge) appendOrJoin(blocks []*block, b *block) []*block {
	if len(blocks) == 0 {
		return append(blocks, b)
	}
	last := blocks[len(blocks)-1]
	joined := &block{
		first: last.first, summary: last.summary, floors: p.floors,
		changed: max(last.changed, b.changed), end: max(last.end, b.end), lookup: &lookup{},
	}
	if joined.merge(b.summary); last.rows > 0 && b.rows > 0 && joined.exceeds(p.store.config.BlockRows, 1) {
		return append(blocks, b)
	}
	p.store.dropLookup(last.lookup)
	p.store.dropLookup(b.lookup)
	blocks[len(blocks)-1] = joined
	return blocks
}

// finish releases the last versions and syncs the engine. If a crash comes between a release and that
// sync, some obsolete rows can stay in the engine until the next rebuild. Readers ignore them.
func (p *purge) finish() error {
	if err := p.release(); err != nil {
		return err
	}
	p.store.writeMu.Lock()
	defer p.store.writeMu.Unlock()
	return p.store.fail(p.store.syncIndex())
}

// release saves the blocks, and then lets the engine remove the versions that were found so far.
func (p *purge) release() error {
	s := p.store
	s.writeMu.Lock()
	err := s.save()
	s.writeMu.Unlock()
	names := p.names
	p.names, p.namesBytes = nil, 0
	for len(names) > 0 && err == nil {
		some := names[:min(len(names), commitRowsMax)]
		names = names[len(some):]
		err = s.withIndex(func(e engine.Engine) error { return e.Purge(some) })
	}
	return s.fail(err)
}
