package mvcc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// An engine can omit rows without returning an error. The state machine counts the keys, in total
// and for each block of the keyspace's index, and this file compares the engine with those counts.

const (
	// auditInterval is the time between two counts of all keys.
	auditInterval = time.Hour
	// auditRestKeys is the number of keys that a count reads before it lets other work run.
	auditRestKeys = 4096
)

// AscendCommitted calls each with the keys of [lo, hi) that the engine holds at a committed
// position. It verifies the walk as Snapshot.Ascend does.
func (s *State) AscendCommitted(at *Committed, lo, hi []byte, each func(*keyspace.Item) bool) error {
	return s.ascendVerified(keyCursor(s.Engine, lo, hi, at.Stamp), at.Revision, lo, hi, each)
}

// ascendVerified walks a cursor over [lo, hi) at a revision. It returns engine.ErrCorrupt if the
// blocks that the walk has covered completely held another number of keys. The caller must discard
// the keys in that case.
func (s *State) ascendVerified(c *engine.Cursor, revision int64, lo, hi []byte, each func(*keyspace.Item) bool) error {
	// from is the first block boundary of the walk, to the last one that was passed.
	from, known := s.Keyspace.BlockStart(lo)
	to, next, more := from, from, known
	var walked, covered int64 // keys at or above from, and those of them below to
	// pass notes that all walked keys are below key.
	pass := func(key []byte) {
		if !more || bytes.Compare(key, next) < 0 {
			return
		}
		if first := s.Keyspace.BlockOf(key); bytes.Compare(first, next) >= 0 { // else blocks were joined
			to, covered = first, walked
		}
		next, more = s.Keyspace.BlockStart(after(key))
	}
	complete := true
	err := ascend(c, func(it *keyspace.Item) bool {
		pass(it.Key)
		if known && bytes.Compare(it.Key, from) >= 0 {
			walked++
		}
		complete = each(it)
		return complete
	})
	switch {
	case err != nil || !known:
		return err
	case complete && hi == nil:
		to, covered = nil, walked
	case complete:
		pass(hi)
	}
	want := s.Keyspace.Count(from, to, revision)
	// The keyspace counts another range if it has forgotten the revision or has joined blocks since.
	if !bytes.Equal(want.From, from) || (want.To == nil) != (to == nil) || !bytes.Equal(want.To, to) || want.N == covered {
		return nil
	}
	return s.corruptAt(revision, fmt.Errorf("the engine returned %d of the %d keys in [%q, %q)", covered, want.N, from, to))
}

// corruptAt reports that a read at a revision found wrong rows, unless a purge explains them.
func (s *State) corruptAt(revision int64, finding error) error {
	if err := s.Intact(revision); err != nil {
		return err
	}
	err := fmt.Errorf("%w: %w at revision %d", engine.ErrCorrupt, finding, revision)
	s.Corrupt(err)
	return err
}

// audit counts all keys now and at every auditInterval, until ctx ends or the count is wrong.
func (s *State) audit(ctx context.Context) error {
	// A complete keyspace has just read all keys, so the first count need not read them again.
	v := s.View()
	filled := s.Keyspace.Count(nil, nil, v.Revision)
	counted := s.Keyspace.Complete() && filled.To == nil && filled.N == v.Keys
	for ; ctx.Err() == nil; _ = clock.Sleep(ctx, auditInterval) {
		if counted {
			counted = false
			continue
		}
		if err := s.countKeys(ctx); err != nil && ctx.Err() == nil && !errors.Is(err, rpctypes.ErrGRPCCompacted) {
			return fmt.Errorf("count the keys: %w", err)
		}
	}
	return nil
}

// countKeys compares the number of keys in the engine with the number that was applied.
func (s *State) countKeys(ctx context.Context) error {
	v := s.View()
	if err := s.WaitStamp(ctx, v.Stamp); err != nil {
		return err
	}
	c, n := keyCursor(s.Engine, nil, nil, v.Stamp), int64(0)
	err := ascend(c, func(*keyspace.Item) bool {
		if n++; n%auditRestKeys == 0 {
			c.Pause()
			clock.Rest()
		}
		return ctx.Err() == nil
	})
	if err != nil || ctx.Err() != nil || n == v.Keys {
		return err
	}
	return s.corruptAt(v.Revision, fmt.Errorf("the engine holds %d of %d keys", n, v.Keys))
}
