package mvcc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/services/keyspace"
)

// What is read for the keyspace in one iteration. Each begins at the present
// stamp, so that none holds old versions for long.
const (
	fillKeys  = 8192
	fillBytes = 4 << 20
)

// Keep fills the keyspace with the engine's keys, then keeps the blocks of its
// index short and audits the number of keys, until ctx ends. Nothing waits for it.
func (s *State) Keep(ctx context.Context, log *slog.Logger) error {
	for !s.Keyspace.Settled() {
		if ctx.Err() != nil {
			return nil
		}
		if err := s.fill(ctx); err != nil {
			return fmt.Errorf("fill the keyspace: %w", err)
		}
	}
	log.Info("keyspace filled", "complete", s.Keyspace.Complete(), "bytes", s.Keyspace.Bytes())
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.splitBlocks(ctx) })
	g.Go(func() error { return s.audit(ctx) })
	return g.Wait()
}

// splitBlocks splits the blocks of the keyspace's index that have grown too large.
func (s *State) splitBlocks(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.Keyspace.Crowded():
		}
		for lo, hi, ok := s.Keyspace.Overfull(); ok && ctx.Err() == nil; lo, hi, ok = s.Keyspace.Overfull() {
			at := s.Committed()
			keys := make([][]byte, 0, keyspace.SplitMax)
			err := EngineAscend(s.Engine, lo, hi, at.Stamp, func(it *keyspace.Item) bool {
				keys = append(keys, it.Key)
				return len(keys) < keyspace.SplitMax
			})
			if err != nil {
				return fmt.Errorf("split a block of the keyspace's index: %w", err)
			}
			s.Keyspace.Split(lo, keys, at.Revision)
		}
	}
}

// fill gives the keyspace the next keys, and tells it when they were the last.
func (s *State) fill(ctx context.Context) error {
	at := s.Committed()
	var items []keyspace.Item
	bytes := 0
	last := true
	err := s.AscendCommitted(at, s.Keyspace.Cursor(), nil, func(it *keyspace.Item) bool {
		items = append(items, *it)
		bytes += len(it.Key) + len(it.Value)
		last = len(items) < fillKeys && bytes < fillBytes && ctx.Err() == nil
		return last
	})
	if errors.Is(err, rpctypes.ErrGRPCCompacted) {
		return nil // the next call reads at a later revision
	}
	if err == nil && s.Keyspace.Fill(items, at.Revision) && last {
		s.Keyspace.Filled(at.Revision)
	}
	return err
}
