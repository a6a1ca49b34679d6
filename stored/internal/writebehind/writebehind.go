package writebehind

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// limits of an Engine; tests take small ones.
type limits struct {
	// burstRowsMin is from how many tombstones on a commit is a burst. It also bounds the runs that
	// a reader looks at.
	burstRowsMin int
	// The backlog's; beyond them bursts go to the engine at once.
	rowsMax, keyBytesMax int
	// A run waits holdFor, in which a storm of leases is over. Then writeRows are written each
	// writeEvery, so a full backlog is gone after half a minute.
	holdFor, writeEvery time.Duration
	writeRows           int
}

func defaultLimits() limits {
	return limits{
		burstRowsMin: 512, rowsMax: 1 << 18, keyBytesMax: 16 << 20,
		holdFor: 3 * time.Second, writeEvery: 25 * time.Millisecond, writeRows: 256,
	}
}

// Engine is an engine.Engine with a backlog.
type Engine struct {
	engine.Engine
	limits
	busy func()

	// backlog has the oldest run first. The slice is never changed.
	backlog atomic.Pointer[[]*run]
	added   chan struct{} // one token: the backlog has grown
	closed  atomic.Bool

	// mu is held by who commits to the engine or replaces the backlog.
	mu struct {
		sync.Mutex
		position engine.Position // of the last Commit
		written  int             // rows of the oldest run
		rows     []engine.Row    // scratch
	}
}

var _ engine.Reclaimer = (*Engine)(nil)

// New returns an engine on e, which was just opened and which nobody else may use from here on.
// Without Run, only Sync empties its backlog. Busy, unless nil, is told whenever Run writes.
func New(e engine.Engine, busy func()) *Engine {
	w := &Engine{Engine: e, limits: defaultLimits(), busy: busy, added: make(chan struct{}, 1)}
	w.backlog.Store(new([]*run))
	w.mu.position = e.Synced()
	return w
}

func (e *Engine) runs() []*run { return *e.backlog.Load() }

// Behind tells whether there is a backlog.
func (e *Engine) Behind() bool { return len(e.runs()) > 0 }

// Backlog is how many rows wait for the engine, and the bytes of their keys.
func (e *Engine) Backlog() (rows, keyBytes int) {
	for _, r := range e.runs() {
		rows, keyBytes = rows+len(r.rows), keyBytes+len(r.keys)
	}
	return rows, keyBytes
}

// Commit implements engine.Engine.
func (e *Engine) Commit(pos engine.Position, rows []engine.Row) error {
	if runs := e.runs(); len(runs) > 0 && slices.ContainsFunc(rows, runs[len(runs)-1].mayPrecede) {
		// A version that is written again must be written last.
		if err := e.flush(); err != nil {
			return err
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	runs := e.runs()
	burst, rest := e.split(rows)
	if burst != nil {
		runs = append(slices.Clip(runs), burst)
		defer clear(rest)
	}
	if err := e.Engine.Commit(before(runs, pos), rest); err != nil {
		return err
	}
	e.mu.position = pos
	if burst != nil {
		e.backlog.Store(&runs)
		select {
		case e.added <- struct{}{}:
		default:
		}
	}
	return nil
}

// before is where the engine stands with this backlog, once all else up to pos is written.
func before(runs []*run, pos engine.Position) engine.Position {
	if len(runs) > 0 {
		return runs[0].after
	}
	return pos
}

// split takes the tombstones out of rows, if they are a burst that there is room for.
func (e *Engine) split(rows []engine.Row) (burst *run, rest []engine.Row) {
	mayWait := func(r *engine.Row) bool {
		return len(r.Value) == 0 && r.Stamp > e.mu.position.Stamp && len(r.Key) <= engine.KeyBytesMax
	}
	n, size := 0, 0
	for i := range rows {
		if mayWait(&rows[i]) {
			n, size = n+1, size+len(rows[i].Key)
		}
	}
	if n < e.burstRowsMin {
		return nil, rows
	}
	if waiting, keyBytes := e.Backlog(); waiting+n > e.rowsMax || keyBytes+size > e.keyBytesMax {
		return nil, rows
	}
	burst, rest = newRun(e.mu.position, time.Now().Add(e.holdFor), n, size), e.mu.rows[:0]
	for i := range rows {
		if r := &rows[i]; mayWait(r) {
			burst.add(r.Key, r.Stamp)
		} else {
			rest = append(rest, *r)
		}
	}
	return burst, rest
}

// Run writes the backlog until ctx ends. An error is the engine's.
func (e *Engine) Run(ctx context.Context) error {
	for {
		runs := e.runs()
		if len(runs) == 0 {
			select {
			case <-e.added:
				continue
			case <-ctx.Done():
				return nil
			}
		}
		if clock.Sleep(ctx, max(time.Until(runs[0].due), e.writeEvery)) != nil {
			return nil
		}
		if e.busy != nil {
			e.busy()
		}
		if _, err := e.write(runs[0]); err != nil {
			return err
		}
	}
}

// flush writes all that is in the backlog now. Commits go on meanwhile.
func (e *Engine) flush() (err error) {
	for _, r := range e.runs() {
		for more := true; more; {
			if more, err = e.write(r); err != nil {
				return err
			}
		}
	}
	return nil
}

// write gives the engine the next rows of a run that is the oldest or gone, and tells whether it
// has more.
func (e *Engine) write(r *run) (more bool, err error) {
	sorted := r.sorted()
	e.mu.Lock()
	defer e.mu.Unlock()
	runs := e.runs()
	if len(runs) == 0 || runs[0] != r {
		return false, nil
	}
	rows, end := e.mu.rows[:0], min(e.mu.written+e.writeRows, len(sorted))
	for _, t := range sorted[e.mu.written:end] {
		rows = append(rows, engine.Row{Key: r.key(t), Stamp: t.stamp})
	}
	e.mu.rows = rows
	defer clear(rows)
	if more = end < len(sorted); !more {
		runs, end = slices.Clone(runs[1:]), 0
	}
	if err := e.Engine.Commit(before(runs, e.mu.position), rows); err != nil {
		return false, err
	}
	e.mu.written = end
	e.backlog.Store(&runs)
	return more, nil
}

// Sync implements engine.Engine: it writes the backlog first.
func (e *Engine) Sync() (engine.Position, error) {
	if err := e.flush(); err != nil {
		return engine.Position{}, err
	}
	return e.Engine.Sync()
}

// Get implements engine.Engine.
func (e *Engine) Get(key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	runs := e.runs()
	value, stamp, err := e.Engine.Get(key, at)
	if len(runs) == 0 || err != nil && !errors.Is(err, engine.ErrNotFound) {
		return value, stamp, err
	}
	hash := hashOf(key)
	for _, r := range slices.Backward(runs) {
		if deleted, ok := r.find(key, hash, at); ok && (err != nil || deleted >= stamp) {
			return []byte{}, deleted, nil
		}
	}
	return value, stamp, err
}

// Reclaim implements engine.Reclaimer; it does nothing for an engine that does not.
func (e *Engine) Reclaim() error { return engine.Reclaim(e.Engine) }

// Close implements engine.Engine. The backlog is lost, as anything may be that was not synced.
func (e *Engine) Close() error {
	e.closed.Store(true)
	return e.Engine.Close()
}
