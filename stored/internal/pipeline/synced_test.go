package pipeline

import (
	"context"
	"errors"
	"io"
	"math"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// firstReport is a stream that ends after one report.
type firstReport struct {
	consensuspb.Consensus_DeliverClient
	progress *consensuspb.DeliverProgress
}

func (r *firstReport) Send(request *consensuspb.DeliverRequest) error {
	r.progress = request.Progress
	return io.EOF
}

// consensusd truncates its log up to the index that the store reports as synced.
func TestPositionIsSyncedOnlyAfterTheDiskHasSucceeded(t *testing.T) {
	for result, synced := range map[error]uint64{nil: 1, syscall.EIO: 0} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			disk := rowstoretest.Memory(t)
			release := make(chan struct{})
			stall := &errorfs.Toggle{Injector: errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind != errorfs.OpFileSyncData {
					return nil
				}
				<-release
				return result
			})}
			disk.Config.FS = errorfs.Wrap(disk.Config.FS, stall)
			p := newRig(t, disk, math.MaxInt64)
			ended := make(chan error, 1)
			waited := make(chan error, 1)
			announced := make(chan engine.Position, 2)
			p.Synced = func(pos engine.Position) { announced <- pos }
			want := func(when string, index uint64) {
				t.Helper()
				synctest.Wait()
				stream := &firstReport{}
				p.report(ctx, stream)
				if stream.progress.Synced.GetIndex() != index || len(waited) != int(index) || len(announced) != int(index) {
					t.Errorf("%s: report %v, %d ended waits and %d calls of Synced; want %d", when, stream.progress, len(waited), len(announced), index)
				}
			}
			stall.On()
			go func() { ended <- p.Run(ctx) }()
			go func() { waited <- p.WaitSynced(ctx, 1) }()
			deliver(t, p, 1, "", "")
			want("during the sync", 0)
			close(release)
			want("after the sync", synced)
			if result != nil && len(ended) == 0 {
				t.Error("the pipeline continues after a failed sync")
			}
			cancel()
			err := <-ended
			if !errors.Is(err, result) {
				t.Errorf("Run returned %v, want %v", err, result)
			}
		})
	}
}

// The index has no work in a checkpoint without rows, so only the sync can report the failure.
func TestCheckpointReturnsTheErrorOfEachStep(t *testing.T) {
	for _, step := range []string{"sync", "index", "none"} {
		disk := rowstoretest.Memory(t)
		failure := &errorfs.Toggle{Injector: errorfs.ErrInjected}
		disk.Config.FS = errorfs.Wrap(disk.Config.FS, failure)
		disk.WrapIndex(func(e engine.Engine) engine.Engine { return unwritableIndex{e} })
		p := newRig(t, disk, math.MaxInt64)
		pos := engine.Position{Stamp: 1}
		var appended error
		if step == "index" {
			appended = p.State.Rows.Append(engine.Row{Key: []byte("p"), Stamp: pos.Stamp})
		}
		c, err := p.State.Rows.Begin(pos)
		if err != nil || appended != nil {
			t.Fatal(errors.Join(appended, err))
		}
		if step == "sync" {
			failure.On()
		}
		err = p.complete(c, pos)
		failure.Off()
		succeeds := step == "none"
		if (err == nil) != succeeds || (len(p.progress) > 0) != succeeds {
			t.Errorf("failing step %s: error %v, %d reports are due", step, err, len(p.progress))
		}
	}
}

// unwritableIndex fails each write.
type unwritableIndex struct{ engine.Engine }

func (unwritableIndex) Write([]engine.Row) error { return syscall.EIO }
