package stored

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/compact"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/hashcheck"
	"github.com/quartet-kv/quartet/stored/internal/leasefeed"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
	"github.com/quartet-kv/quartet/stored/internal/pipeline"
	"github.com/quartet-kv/quartet/stored/internal/publish"
	"github.com/quartet-kv/quartet/stored/internal/quota"
	"github.com/quartet-kv/quartet/stored/internal/read"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
	"github.com/quartet-kv/quartet/stored/internal/scrub"
	"github.com/quartet-kv/quartet/stored/internal/transfer"
)

// rewriteFreeBytes is the free disk space below which no segment is rewritten. The Raft log and the
// engine need that much.
const rewriteFreeBytes = 32 << 20

// life is a store from the opening of its rows to its end: one history, applied
// without a gap.
type life struct {
	log      *slog.Logger
	rows     *rowstore.Store
	state    *mvcc.State
	hub      *outcome.Hub
	pipeline *pipeline.Pipeline
	publish  *publish.Publisher
	leases   *leasefeed.Feed
	compact  *compact.Compactor
	reads    *read.Server
	exports  *transfer.Server
	pins     *transfer.Pins
	space    *quota.Monitor
	compare  *hashcheck.Comparer
	scrubber *scrub.Scrubber
	start    mvcc.View

	// over ends when the life does, and with it the calls that it serves.
	over context.Context
	end  context.CancelFunc
}

// newLife joins the parts around rows, which are the life's from here on
// unless there is an error.
func (s *Stored) newLife(rows *rowstore.Store) (*life, error) {
	cfg, deps, m, shares := &s.config, &s.deps, s.metrics, s.config.shares()
	start, err := apply.LoadView(rows)
	if err != nil {
		return nil, err
	}
	ks := keyspace.New(keyspace.Config{BudgetBytes: shares.keyspace})
	ks.Begin().Commit(start.Revision)
	if blocks, ok := s.dir.KeyCounts(start.Position, start.Keys); ok {
		ks.Restore(blocks)
	}
	l := &life{log: deps.Log, rows: rows, state: mvcc.New(ks, rows, start), scrubber: &s.scrubber, start: start}
	machine, err := apply.Load(l.state, start)
	if err != nil {
		return nil, err
	}
	l.over, l.end = context.WithCancel(context.Background())
	l.hub = outcome.NewHub(int(shares.outcomes), machine.Sessions(), outcome.Metrics{Bytes: m.outcomeBytes, Streams: m.outcomeStreams, Lost: m.outcomesLost})
	ring := publish.NewRing(int(shares.ring), &buspb.Batch{
		ClusterId: start.ClusterID, History: start.History.ID, At: start.Log.Proto(), PrevIndex: uint64(start.Log.Index), PrevRevision: start.Revision,
		Revision: start.Revision, CompactRevision: start.Compact, AuthRevision: l.state.Auth().Version, RaftTerm: uint64(start.Term),
	})
	l.publish = &publish.Publisher{Ring: ring, Bus: deps.Bus, Clock: deps.Clock, Log: deps.Log, Batches: m.published, Failed: m.publishFailed}
	l.leases = leasefeed.NewFeed(l.state)
	l.reads = read.NewServer(l.state, deps.Log, read.Metrics{
		Reads: m.reads, Scans: m.scans, Histories: m.histories, Ranges: m.ranges, Txns: m.txns, Waiting: m.readsWaiting,
	})
	l.pipeline = pipeline.New(pipeline.Config{
		Consensus: cfg.MemberConsensus, Store: cfg.name(),
		SyncEvery: cfg.SyncInterval, SyncBytes: cfg.SyncBytes,
	}, pipeline.Deps{
		Dialer: deps.Dialer, Clock: deps.Clock, Log: deps.Log, State: l.state, Machine: machine,
		Hub: l.hub, Ring: ring, Leases: l.leases,
		Synced: func(at engine.Position) {
			if err := l.saveKeyCounts(s.dir, at); err != nil {
				deps.Log.Warn("save the index of keys; the next start counts them", "err", err)
			}
		},
		Metrics: pipeline.Metrics{
			Entries: m.entries, Commands: m.commands, Revisions: m.revisions, Puts: m.puts, Deletes: m.deletes, Ranges: m.ranges, Txns: m.txns,
			ApplySeconds: m.applySeconds, SlowApplies: m.slowApplies,
			CommitSeconds: m.commitSeconds, SyncSeconds: m.syncSeconds, Applied: m.applied, Synced: m.synced, Revision: m.revision,
		},
	})
	machine.Observe = m.commandSeconds.observe
	l.pins = transfer.NewPins(deps.Clock)
	l.exports = transfer.NewServer(l.state, l.pins, l.pipeline.WaitSynced, cfg.ExportBytesPerSecond, m.exported, deps.Log)
	l.compact = compact.New(compact.Deps{
		State: l.state, Sync: l.pipeline.WaitSynced, Begin: l.pins.Begin, Log: deps.Log, Versions: m.purgedVersions,
		CheckSpace: func() error { return s.dir.CheckRoom(rewriteFreeBytes) },
	})
	l.space = s.monitor(l)
	l.compare = s.comparer(l)
	return l, nil
}

// run follows the log until ctx ends or the life cannot go on, and closes the
// rows.
func (l *life) run(ctx context.Context) error {
	v := &l.start
	l.log.Info("store opened", "index", uint64(v.Log.Index), "term", uint64(v.Log.Term), "revision", v.Revision, "stamp", uint64(v.Stamp))
	err := daemon.RunStages(ctx,
		daemon.Stage{l.pipeline.Run},
		daemon.Stage{
			l.publish.Run, l.compact.Run, l.space.Run, l.compare.Run, l.rows.Watch,
			func(ctx context.Context) error { return l.scrubber.Run(ctx, l.rows) },
			func(ctx context.Context) error { return l.state.Keep(ctx, l.log) },
		},
	)
	l.end()
	if closed := l.rows.Close(); closed != nil {
		return errors.Join(err, fmt.Errorf("%w: %w", errDisk, closed))
	}
	return err
}

// savedKeysMin is the number of keys below which counting them at a start is fast enough.
const savedKeysMin = 10_000

// saveKeyCounts saves the number of keys in each block of the keyspace, as of a checkpoint. A start
// from that checkpoint uses the numbers until it has read all keys.
func (l *life) saveKeyCounts(dir *datadir.Dir, at engine.Position) error {
	if dir.Engine == EngineMemory {
		return nil
	}
	raw, _, err := l.rows.Get(row.MetaKey(), at.Stamp)
	if errors.Is(err, engine.ErrNotFound) {
		return nil // nothing was written yet
	}
	if err != nil {
		return err
	}
	meta, err := row.DecodeMeta(raw)
	if err != nil {
		return fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
	}
	if meta.Keys < savedKeysMin {
		return nil
	}
	blocks, ok := l.state.Keyspace.Blocks(meta.Revision)
	if !ok {
		return nil
	}
	return dir.SaveKeyCounts(at, blocks)
}
