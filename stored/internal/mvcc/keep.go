package mvcc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
)

const (
	// fillKeys is how many keys are read for the keyspace at one revision.
	fillKeys = 8192
	// fillBytes is how much of them is in memory before the keyspace takes it.
	fillBytes = 4 << 20
)

// Keep maintains the keyspace until ctx ends. It loads the stored keys after a start and whenever they fit again, and
// splits the large blocks of a partial keyspace. Nothing waits for it.
func (s *State) Keep(ctx context.Context, log *slog.Logger) error {
	for loading := true; ctx.Err() == nil; {
		s.Keyspace.Renew()
		if !s.Keyspace.Settled() {
			loading = true
			err := s.fill(ctx)
			if err != nil {
				return fmt.Errorf("load the keyspace into memory: %w", err)
			}
			continue
		}
		if loading {
			loading = false
			log.Info("keyspace loaded into memory", "complete", s.Keyspace.Complete(), "bytes", s.Keyspace.Bytes())
		}
		err := s.splitBlocks(ctx)
		if err != nil {
			return fmt.Errorf("split a block of the keyspace's index: %w", err)
		}
		select {
		case <-ctx.Done():
		case <-s.Keyspace.Crowded():
		}
	}
	return nil
}

// splitBlocks splits the blocks of the keyspace's index that have grown too large.
func (s *State) splitBlocks(ctx context.Context) error {
	for lo, hi, ok := s.Keyspace.Overfull(); ok && ctx.Err() == nil; lo, hi, ok = s.Keyspace.Overfull() {
		at := s.View()
		keys := make([][]byte, 0, keyspace.SplitMax)
		err := StoredKeys(s.Rows, lo, hi, at.Stamp, func(key []byte) bool {
			if len(keys)%s.Keyspace.SplitEvery() != 0 {
				key = nil // thousands of long keys would not fit in memory
			}
			keys = append(keys, key)
			return len(keys) < keyspace.SplitMax
		})
		if errors.Is(err, rpctypes.ErrGRPCCompacted) {
			continue // the next key that is created in the block makes it overfull again
		}
		if err != nil {
			return err
		}
		s.Keyspace.Split(lo, keys, at.Revision)
	}
	return nil
}

// fill gives the keyspace the next keys, and tells it when they were the last.
func (s *State) fill(ctx context.Context) error {
	at, partial := s.View(), s.Keyspace.Partial()
	var items []keyspace.Item
	keys, bytes := 0, 0
	accepted, last := true, true
	take := func(it *keyspace.Item) bool {
		items, keys = append(items, *it), keys+1
		if bytes += len(it.Key) + len(it.Value); bytes >= fillBytes {
			accepted = s.Keyspace.Fill(items, at.Revision)
			items, bytes = nil, 0
			last = accepted && partial == s.Keyspace.Partial()
		}
		last = last && keys < fillKeys && ctx.Err() == nil
		return last
	}
	var err error
	if partial { // it only counts the keys
		err = StoredKeys(s.Rows, s.Keyspace.Cursor(), nil, at.Stamp, func(key []byte) bool { return take(&keyspace.Item{Key: key}) })
	} else {
		err = StoredAscend(s.Rows, s.Keyspace.Cursor(), nil, at.Stamp, take)
	}
	if errors.Is(err, rpctypes.ErrGRPCCompacted) {
		return nil // the next call reads at a later revision
	}
	if err != nil {
		return err
	}
	if !accepted || !s.Keyspace.Fill(items, at.Revision) || last && !s.Keyspace.Filled(at.Revision) {
		select { // the keyspace is ahead of the view, which lasts long during a large delete
		case <-at.Changed():
		case <-ctx.Done():
		}
	}
	return nil
}
