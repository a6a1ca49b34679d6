package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/objects"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// heartbeatInterval is how often the owner rewrites the writer object.
	heartbeatInterval = 2 * time.Second
	// takeoverAfter is how long the writer object must stay unchanged before another process takes the target over.
	// That process measures the time on its own clock.
	takeoverAfter = 10 * time.Second
	// claimDelay separates a claim from its confirmation, so that one of two simultaneous claims is refused.
	claimDelay = 500 * time.Millisecond
)

// ErrOtherWriter reports that another process owns the target.
var ErrOtherWriter = errors.New("another backup process writes to this target")

// writerState is the header of the writer object.
type writerState struct {
	Owner, Process string
	Counter        int64
	Released       bool
	Head           head
	Encrypted      bool `json:",omitempty"`
}

func (s writerState) conflict() error {
	return fmt.Errorf("%w (%s); stop that process or use another --to", ErrOtherWriter, s.Process)
}

// lock is the ownership of a target. It is advisory: two owners may overlap for a heartbeat, which is harmless.
type lock struct {
	target objects.Store
	state  writerState
}

// acquire takes the target over, and returns the state that the previous owner has left. If the target refuses the
// claim, acquire prunes and tries once more, because the target may be full.
func (w *Writer) acquire(ctx context.Context) (*lock, writerState, error) {
	target, log, encrypts := w.target, w.log, w.config.Recipients.fingerprint() != ""
	var previous writerState
	err := getMeta(ctx, target, writerName, &previous)
	switch {
	case previous.Encrypted && !encrypts:
		return nil, previous, errUnencryptedWriter
	case isMissing(err), err == nil && previous.Released:
	case err == nil:
		log.Info("the target has an owner; waiting to see whether it still runs", "owner", previous.Process, "wait", takeoverAfter)
		if previous, err = awaitTakeover(ctx, target, previous); err != nil {
			return nil, previous, err
		}
	case isFileError(err):
		// In a target without chains, an unreadable object of this name belongs to something else.
		if names, listErr := chainNames(ctx, target); listErr != nil {
			return nil, previous, listErr
		} else if len(names) == 0 {
			return nil, previous, fmt.Errorf("the target holds a file %q that is not part of a backup; use another --to", writerName)
		}
		log.Warn("reading the writer object failed; it is replaced unless its owner rewrites it", "error", err, "wait", takeoverAfter)
		if previous, err = awaitTakeover(ctx, target, writerState{}); err != nil {
			return nil, previous, err
		}
	case errors.Is(err, objects.ErrNoDirectory): // the first write creates it
	default:
		return nil, previous, err
	}
	host, _ := os.Hostname() // only for messages
	l := &lock{target: target, state: writerState{Owner: rand.Text(), Process: fmt.Sprintf("process %d on %s", os.Getpid(), host), Encrypted: encrypts}}
	if err := l.write(ctx, previous.Head); err != nil {
		if _, pruneErr := w.pruner.prune(ctx); pruneErr != nil || l.write(ctx, previous.Head) != nil {
			return nil, previous, err
		}
	}
	// The caller must get the lock even if ctx ends now, so that it releases the target.
	ctx = context.WithoutCancel(ctx)
	time.Sleep(claimDelay)
	return l, previous, l.check(ctx)
}

func awaitTakeover(ctx context.Context, target objects.Store, seen writerState) (writerState, error) {
	for start := time.Now(); time.Since(start) < takeoverAfter; {
		if err := clock.Sleep(ctx, claimDelay); err != nil {
			return seen, err
		}
		var now writerState
		switch err := getMeta(ctx, target, writerName, &now); {
		case isFileError(err):
		case err != nil:
			return seen, err
		case now.Released:
			return now, nil
		case now.Owner != seen.Owner || now.Counter != seen.Counter:
			return seen, now.conflict()
		}
	}
	return seen, nil
}

// check returns ErrOtherWriter if another process has taken the target over.
func (l *lock) check(ctx context.Context) error {
	var now writerState
	switch err := getMeta(ctx, l.target, writerName, &now); {
	case isFileError(err):
		return nil // the next heartbeat replaces the object
	case err != nil:
		return err
	case now.Owner != l.state.Owner:
		return now.conflict()
	}
	return nil
}

func (l *lock) write(ctx context.Context, h head) error {
	l.state.Counter++
	l.state.Head = h
	return putBytes(ctx, l.target, writerName, seal(writerName, l.state, nil))
}

func (l *lock) renew(ctx context.Context, h head) error {
	if err := l.check(ctx); err != nil {
		return err
	}
	return l.write(ctx, h)
}

func (l *lock) release(ctx context.Context, h head) error {
	l.state.Released = true
	return l.renew(ctx, h)
}
