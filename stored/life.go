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
	"github.com/quartet-kv/quartet/stored/internal/compare"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/export"
	"github.com/quartet-kv/quartet/stored/internal/guard"
	"github.com/quartet-kv/quartet/stored/internal/leases"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
	"github.com/quartet-kv/quartet/stored/internal/pipeline"
	"github.com/quartet-kv/quartet/stored/internal/publish"
	"github.com/quartet-kv/quartet/stored/internal/read"
	"github.com/quartet-kv/quartet/stored/internal/space"
	"github.com/quartet-kv/quartet/stored/internal/writebehind"
)

// life is a store from the opening of an engine to its end: one history, applied
// without a gap.
type life struct {
	log      *slog.Logger
	engine   *guard.Engine
	behind   *writebehind.Engine // within engine
	state    *mvcc.State
	hub      *outcome.Hub
	pipeline *pipeline.Pipeline
	publish  *publish.Publisher
	leases   *leases.Feed
	compact  *compact.Compactor
	reads    *read.Server
	exports  *export.Server
	pins     *export.Pins
	space    *space.Monitor
	compare  *compare.Comparer
	start    mvcc.View

	// slack is what the engine may hold beyond its data and a half before it is told to
	// give back what was purged: its own logs take some of it whatever the data.
	slack int64

	// over ends when the life does, and with it the calls that it serves.
	over context.Context
	end  context.CancelFunc
}

// newLife joins the parts around an engine, which is the life's from here on
// unless there is an error.
func (s *Stored) newLife(e engine.Engine) (*life, error) {
	cfg, deps, m, shares := &s.config, &s.deps, s.metrics, s.config.shares()
	behind := writebehind.New(e, deps.Writing)
	g := guard.New(behind) // calls may still be served when the engine is closed
	start, err := apply.LoadView(g)
	if err != nil {
		return nil, err
	}
	ks := keyspace.New(keyspace.Config{BudgetBytes: shares.keyspace})
	ks.Begin().Commit(start.Revision)
	if blocks, ok := s.home.index(start.Position, start.Keys); ok {
		ks.Restore(blocks)
	}
	l := &life{log: deps.Log, engine: g, behind: behind, state: mvcc.New(ks, g, start), start: start, slack: 128 << 20}
	l.state.Corrupt = g.Report
	if cfg.EngineProfile == ProfileSmall {
		l.slack = 32 << 20
	}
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
	l.leases = leases.NewFeed(l.state)
	l.reads = read.NewServer(l.state, deps.Log, read.Metrics{
		Reads: m.reads, Scans: m.scans, Histories: m.histories, Ranges: m.ranges, Txns: m.txns, Waiting: m.readsWaiting,
	})
	l.reads.Busy = deps.Reading
	l.pipeline = pipeline.New(pipeline.Config{
		Consensus: cfg.MemberConsensus, Store: cfg.name(),
		SyncEvery: cfg.SyncInterval, SyncBytes: cfg.SyncBytes, BatchBytesMax: int(shares.writeBuffer),
	}, pipeline.Deps{
		Busy:   deps.Writing,
		Dialer: deps.Dialer, Clock: deps.Clock, Log: deps.Log, Engine: g, State: l.state, Machine: machine,
		Hub: l.hub, Ring: ring, Leases: l.leases, Behind: behind.Behind,
		Synced: func(at engine.Position) {
			if err := l.saveIndex(s.home, at); err != nil {
				deps.Log.Warn("save the index of keys; the next start counts them", "err", err)
			}
		},
		Metrics: pipeline.Metrics{
			Entries: m.entries, Commands: m.commands, Revisions: m.revisions, Puts: m.puts, Deletes: m.deletes, Ranges: m.ranges, Txns: m.txns,
			ApplySeconds: m.applySeconds, SlowApplies: m.slowApplies,
			CommitSeconds: m.commitSeconds, SyncSeconds: m.syncSeconds, Applied: m.applied, Synced: m.synced, Revision: m.revision,
		},
	})
	l.pins = export.NewPins(deps.Clock)
	l.exports = export.NewServer(l.state, l.pins, cfg.ExportBytesPerSecond, m.exported, deps.Log)
	l.compact = compact.New(l.state, l.pipeline.WaitSynced, l.pins.Begin, l.maybeReclaim, deps.Log, m.purgedVersions)
	l.space = s.monitor(l)
	l.compare = s.comparer(l)
	return l, nil
}

// maybeReclaim keeps the disk in proportion to the data.
func (l *life) maybeReclaim() {
	if data := l.state.DataBytes(); l.engine.Sizes().Disk > data+data/2+l.slack {
		l.reclaim()
	}
}

func (l *life) reclaim() {
	if err := l.engine.Reclaim(); err != nil && !errors.Is(err, engine.ErrClosed) {
		l.log.Warn("reclaim space", "err", err)
	}
}

// run follows the log until ctx ends or the life cannot go on, and closes the
// engine.
func (l *life) run(ctx context.Context) error {
	v := &l.start
	l.log.Info("store opened", "index", uint64(v.Log.Index), "term", uint64(v.Log.Term), "revision", v.Revision, "stamp", uint64(v.Stamp))
	err := daemon.RunStages(ctx,
		daemon.Stage{l.pipeline.Run},
		daemon.Stage{l.publish.Run, l.compact.Run, l.space.Run, l.compare.Run, l.engine.Watch, l.behind.Run, func(ctx context.Context) error { return l.state.Keep(ctx, l.log) }},
	)
	l.end()
	if closed := l.engine.Close(); closed != nil {
		return errors.Join(err, fmt.Errorf("%w: %w", errDisk, closed))
	}
	return err
}
