package stored

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/quartet-kv/quartet/services/lib/daemon"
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

// instance is an open store: the row store and all parts that use it. It applies one history
// without a gap.
type instance struct {
	log       *slog.Logger
	rows      *rowstore.Store
	state     *mvcc.State
	hub       *outcome.Hub
	pipeline  *pipeline.Pipeline
	publish   *publish.Publisher
	leases    *leasefeed.Feed
	compact   *compact.Compactor
	reads     *read.Server
	sender    *transfer.Sender
	pins      *transfer.Pins
	quota     *quota.Monitor
	hashcheck *hashcheck.Comparer
	scrubber  *scrub.Scrubber
	start     mvcc.View
	// checkDirectory is that of the Stored.
	checkDirectory func() error

	// closed ends when the instance stops, and cancels the calls that the instance serves.
	closed context.Context
	end    context.CancelFunc
}

// run follows the log until ctx ends or the instance fails, and then closes the row store. The tasks of
// watchers run beside the instance, and an error of theirs stops it.
func (in *instance) run(ctx context.Context, watchers daemon.Stage) error {
	v := &in.start
	in.log.Info("store opened", "index", uint64(v.Log.Index), "term", uint64(v.Log.Term), "revision", v.Revision, "stamp", uint64(v.Stamp))
	err := daemon.RunStages(ctx,
		daemon.Stage{in.pipeline.Run},
		daemon.Stage{
			in.publish.Run, in.runCompactor, in.quota.Run, in.hashcheck.Run, in.rows.Watch,
			func(ctx context.Context) error { return in.scrubber.Run(ctx, in.rows) },
			func(ctx context.Context) error { return in.state.Keep(ctx, in.log) },
		},
		watchers,
	)
	in.end()
	if replaced := in.checkDirectory(); replaced != nil {
		return replaced // closing the engine would change files of the other store
	}
	if closed := in.rows.Close(); closed != nil {
		return errors.Join(err, fmt.Errorf("%w: %w", errDisk, closed))
	}
	return err
}

// runCompactor starts the compactor when a Raft log has accepted the store's position. Until then the
// segments must not change, because the bytes beyond their manifest may be the only copy of some data.
func (in *instance) runCompactor(ctx context.Context) error {
	select {
	case <-in.pipeline.Accepted():
		return in.compact.Run(ctx)
	case <-ctx.Done():
		return nil
	}
}

// savedKeysMin is the number of keys below which counting them at a start is fast enough.
const savedKeysMin = 10_000

// saveKeyCounts saves the number of keys in each block of the keyspace, as of a checkpoint. A start
// from that checkpoint uses the numbers until it has read all keys.
func (in *instance) saveKeyCounts(dir *datadir.Dir, at engine.Position) error {
	if dir.Engine == EngineMemory {
		return nil
	}
	raw, _, err := in.rows.Get(row.MetaKey(), at.Stamp)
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
	blocks, ok := in.state.Keyspace.Blocks(meta.Revision)
	if !ok {
		return nil
	}
	return dir.SaveKeyCounts(at, blocks)
}

// errDisk marks a row store that could not be closed. Its engine may still write to its directory, so
// this process must not open the store again.
var errDisk = errors.New("writing the store failed")
