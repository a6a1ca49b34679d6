package migrate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/follow"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/offline"
)

const (
	// freezePollInterval is the time between two checks for a cut-over. It adds to the time without writes.
	freezePollInterval = 50 * time.Millisecond
	// authPollInterval is the time between two checks of the users, the roles and the membership.
	authPollInterval = 2 * time.Second
	// authPauseFactor times the duration of such a check is the minimum pause after it. Users that change
	// all the time therefore cannot keep the source busy with snapshots.
	authPauseFactor = 10
	// attemptsMax limits the snapshots that one Run imports.
	attemptsMax = 5
	// lagLogInterval is the time between two log lines with the lag.
	lagLogInterval = 10 * time.Second
	// queuedBatchesMax limits the batches that have been received and not yet applied.
	queuedBatchesMax = 16
)

// Config describes the migration of one member.
type Config struct {
	// Source must have a DialTimeout. All migrations of one cluster should list all members in its Endpoints.
	Source          clientv3.Config
	DataDir, Engine string
	// Seed is the membership of the new cluster. Run sets its term and its ID, and changes its cluster ID.
	Seed consensusd.Seed
	// ChangeMembership accepts a Seed that looks like an outdated membership of the source.
	ChangeMembership bool
	Log              *slog.Logger
	// Progress may be nil.
	Progress progress.Func
	// Ready is called when all keys have been compared and the store has caught up. Run calls it again if it
	// had to start again.
	Ready func(revision int64)
}

// Result describes a finished data directory. It is the same for all members of one cut-over.
type Result struct {
	offline.ImportInfo
	ClusterID uint64
}

// Run keeps a new data directory current with the source, and completes it when the source is frozen.
func Run(ctx context.Context, c Config) (Result, error) {
	// The directory is marked first, so that no member starts on it whenever this process ends.
	dir, err := openDirectory(c.DataDir)
	if err != nil {
		return Result{}, err
	}
	defer dir.Close()
	src, err := connect(ctx, c.Source, c.Log)
	if err != nil {
		return Result{}, fmt.Errorf("connect to the source: %w", err)
	}
	defer src.close()
	for attempt := 1; ; attempt++ {
		m := &migration{Config: c, source: src, dir: dir}
		result, err := m.run(ctx)
		if err == nil {
			return result, dir.Commit()
		}
		if !errors.Is(err, follow.ErrCompacted) && !errors.Is(err, errFinishedStale) {
			return Result{}, errors.Join(err, dir.Clear())
		}
		if attempt == attemptsMax {
			err = fmt.Errorf("gave up after %d snapshots: %w; let the source keep more history, and run the command again", attempt, err)
			return Result{}, errors.Join(err, dir.Clear())
		}
		c.Log.Warn("the copy cannot continue; starting again from a new snapshot, so do not cut over yet", "reason", err)
	}
}

// migration is one attempt, which starts from one snapshot. Only the goroutine of run uses the store.
type migration struct {
	Config
	source *source
	dir    *install.Work
	store  *offline.Import

	// batches is closed when the stream has ended, and streamErr is then set.
	batches   chan follow.Batch
	streamErr error
	// sourceRevision is the latest revision that the source is known to have.
	sourceRevision int64
	// authFrom is the snapshot that the store's users and roles come from, and auth was read before that snapshot.
	authFrom savedSnapshot
	auth     authState
	// warnedVoters are the source's voters in the last warning of checkMembership.
	warnedVoters string
	recent       recentKeys
}

func (m *migration) run(ctx context.Context) (Result, error) {
	position, err := m.load(ctx)
	if err != nil {
		return Result{}, err
	}
	defer m.store.Close()
	defer m.startStream(ctx, position)()
	if err := m.store.Prepare(); err != nil {
		return Result{}, err
	}
	if err := m.compareAll(ctx); err != nil {
		return Result{}, err
	}
	if err := m.catchUp(ctx); err != nil {
		return Result{}, err
	}
	m.Ready(m.store.Revision())
	for {
		alarm, err := m.followUntilFrozen(ctx)
		if err != nil {
			return Result{}, err
		}
		if result, err := m.cutOver(ctx, alarm); !errors.Is(err, errAborted) {
			return result, err
		}
		m.Log.Warn("the cut-over was aborted; following the source again")
	}
}

// load opens the store from a new snapshot.
func (m *migration) load(ctx context.Context) (position follow.Position, err error) {
	if err := m.dir.Clear(); err != nil {
		return position, err
	}
	if _, err := m.source.frozen(ctx); err != nil {
		return position, err
	}
	if err := m.checkMembership(ctx); err != nil {
		return position, err
	}
	if m.auth, err = m.source.auth(ctx); err != nil {
		return position, err
	}
	if m.authFrom, err = m.source.snapshot(ctx, m.dir.Path(snapshotEntry), m.Progress); err != nil {
		return position, err
	}
	position = m.authFrom.position
	m.Log.Info("importing a snapshot", "revision", position.Revision)
	c := offline.RestoreConfig{File: m.dir.Path(snapshotEntry), DataDir: m.dir.Path(install.StoreDir), Engine: m.Engine, Epoch: m.Seed.Epoch}
	if m.store, err = offline.OpenImport(c, m.Log, m.Progress); err != nil {
		return position, err
	}
	if err := os.Remove(c.File); err != nil {
		return position, errors.Join(err, m.store.Close())
	}
	return position, nil
}

// startStream fills m.batches until stop is called.
func (m *migration) startStream(ctx context.Context, from follow.Position) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	m.batches = make(chan follow.Batch, queuedBatchesMax)
	var wg sync.WaitGroup
	wg.Go(func() {
		defer close(m.batches)
		err := m.source.Stream(ctx, from, nil, func(b follow.Batch) error {
			select {
			case m.batches <- b:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
		m.streamErr = fmt.Errorf("follow the source: %w", errors.Join(err, ctx.Err()))
	})
	return func() { cancel(); wg.Wait() }
}

// apply takes the result of a receive from m.batches. It ignores the batch's leases, because the cut-over copies
// all leases.
func (m *migration) apply(b follow.Batch, open bool) error {
	if !open {
		return m.streamErr
	}
	for _, r := range b.Revisions {
		if err := m.store.Apply(r.Number, r.Events); err != nil {
			return err
		}
		for _, e := range r.Events {
			m.recent.add(e.Kv.Key)
		}
	}
	m.sourceRevision = max(m.sourceRevision, b.SourceRevision, m.store.Revision())
	return nil
}

// applyQueued applies the batches that have arrived, and waits for none.
func (m *migration) applyQueued() error {
	for range len(m.batches) {
		b, open := <-m.batches
		if err := m.apply(b, open); err != nil {
			return err
		}
	}
	return nil
}

// applyThrough waits until the store has at least the given revision. It fails after outageMax without a batch.
func (m *migration) applyThrough(revision int64) error {
	for from := m.store.Revision(); m.store.Revision() < revision; {
		m.Progress.Report("applying revisions", m.store.Revision()-from, revision-from)
		select {
		case b, open := <-m.batches:
			if err := m.apply(b, open); err != nil {
				return err
			}
		case <-time.After(outageMax):
			return fmt.Errorf("follow the source: no response for %v", outageMax)
		}
	}
	return nil
}

// catchUp applies all revisions that the source has now.
func (m *migration) catchUp(ctx context.Context) error {
	var revision int64
	err := m.source.call(ctx, "read the revision", func(ctx context.Context) (err error) {
		revision, err = m.source.Revision(ctx)
		return err
	})
	if err != nil {
		return err
	}
	return m.applyThrough(revision)
}

// followUntilFrozen keeps the keys, users and roles current until the cut-over begins, and returns its alarm.
func (m *migration) followUntilFrozen(ctx context.Context) (freezeAlarm, error) {
	freezePoll, authPoll, lagLog := time.NewTicker(freezePollInterval), time.NewTicker(authPollInterval), time.NewTicker(lagLogInterval)
	defer freezePoll.Stop()
	defer authPoll.Stop()
	defer lagLog.Stop()
	for {
		var err error
		select {
		case b, open := <-m.batches:
			err = m.apply(b, open)
		case <-lagLog.C:
			m.Log.Info("following the source", "revision", m.store.Revision(), "lag_revisions", m.lag())
		case <-authPoll.C:
			if err = m.checkMembership(ctx); err == nil {
				began := time.Now()
				err = m.followAuth(ctx)
				authPoll.Reset(max(authPollInterval, authPauseFactor*time.Since(began)))
			}
		case <-freezePoll.C:
			m.Progress.Report(fmt.Sprintf("waiting for the cut-over, %d revisions behind", m.lag()), 0, 0)
			if !m.source.mayBeFrozen(ctx) {
				// A slow Status call must not limit the store to one batch for each call.
				err = m.applyQueued()
			} else if alarm, err := m.source.frozen(ctx); alarm != notFrozen || err != nil {
				return alarm, err
			}
		}
		if err != nil {
			return notFrozen, err
		}
	}
}

func (m *migration) lag() int64 { return max(m.sourceRevision-m.store.Revision(), 0) }
