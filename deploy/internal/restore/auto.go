package restore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/deploy/internal/backup"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/deploy/internal/objects"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

const (
	// restorePauseMin and restorePauseMax bound the pause after a failed restore, which doubles each time.
	restorePauseMin = 10 * time.Second
	restorePauseMax = 30 * time.Minute
	// shortRestoreMax is how long a check of the backup waits for a restore in progress.
	shortRestoreMax = 2 * time.Second
)

// Source is the location of --restore-from.
type Source struct{ Store objects.Store }

// Exists implements consensusd.Backup.
func (s Source) Exists(ctx context.Context) (bool, error) {
	exists, err := backup.Exists(ctx, s.Store)
	if errors.Is(err, objects.ErrNoDirectory) {
		err = fmt.Errorf("%w; mount the directory of --restore-from, or create it for a new cluster", err)
	}
	return exists, err
}

// Auto runs a member with --restore-from. A restore opens the member three times:
//
//  1. The empty member ends with consensusd.ErrRestore.
//  2. The empty member waits while the backup is restored into a work directory. It therefore serves probes and
//     metrics, and can still join a peer that returns with data. Otherwise it ends with ErrRestore again.
//  3. The member starts on the restored data.
type Auto struct {
	Source     Source
	Identities backup.Identities
	Config     etcdflags.Config
	// RunMember runs an open member, and calls ready when the member serves clients.
	RunMember func(ctx context.Context, member *allinone.Member, ready func()) error
}

// Run runs the member until it fails or ctx ends. It calls ready whenever the member begins to serve clients.
func (r *Auto) Run(ctx context.Context, log *slog.Logger, own allinone.Options, ready func()) error {
	for stage := false; ; {
		staged, err := r.runOnce(ctx, log, own, stage, ready)
		if !errors.Is(err, consensusd.ErrRestore) {
			return err
		}
		if staged {
			if err := install.Seal(filesys.OS(), r.Config.DataDir); err != nil {
				return fmt.Errorf("commit the restored data: %w", err)
			}
			log.Warn("this member starts a new cluster from the backup; the other members will join it")
		}
		stage = !staged
	}
}

// runOnce opens and runs the member. If stage is set, it also fills the work directory, and reports whether
// that directory is complete.
func (r *Auto) runOnce(ctx context.Context, log *slog.Logger, own allinone.Options, stage bool, ready func()) (staged bool, err error) {
	progress := &restoreProgress{ended: make(chan struct{})}
	if own.Backup = r.Source; stage {
		own.Backup = progress
	}
	member, err := allinone.OpenMember(ctx, r.Config, own, log)
	if err != nil {
		return false, err
	}
	stageCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	var staging sync.WaitGroup
	if stage {
		staging.Go(func() { staged = r.stageWithRetries(stageCtx, log, progress) })
	}
	err = r.RunMember(ctx, member, func() {
		ready()
		cancel()
		staging.Wait()
		staged = false // the member has a live history
		if err := os.RemoveAll(install.Background.In(r.Config.DataDir)); err != nil {
			log.Warn("removing an unused restore failed; the next start tries again", "err", err)
		}
	})
	cancel()
	staging.Wait()
	return staged, err
}

// stageWithRetries returns true when the work directory is complete, or false when ctx ends.
func (r *Auto) stageWithRetries(ctx context.Context, log *slog.Logger, progress *restoreProgress) bool {
	defer close(progress.ended)
	for pause := restorePauseMin; ; pause = min(2*pause, restorePauseMax) {
		log.Warn("all members are empty; restoring the backup")
		progress.failure.Store(nil)
		err := r.stage(ctx, log)
		if err == nil || ctx.Err() != nil {
			return err == nil
		}
		progress.failure.Store(&err)
		log.Error("restoring the backup failed; retrying after a pause", "pause", pause, "err", err)
		if clock.Sleep(ctx, pause) != nil {
			return false
		}
	}
}

// stage restores the newest revision into the work directory, as a cluster of this member alone.
func (r *Auto) stage(ctx context.Context, log *slog.Logger) (err error) {
	o := Backup{Options: DefaultOptions()}
	o.Store.Engine = r.Config.Store.Engine
	o.Seed, err = Membership{Name: r.Config.Name, Token: r.Config.Consensus.ClusterToken, PeerURLs: strings.Join(r.Config.AdvertisePeer, ",")}.Seed()
	if err != nil {
		return err
	}
	o.Seed.AutoRestored = true
	work, err := install.Stage(filesys.OS(), r.Config.DataDir, install.Background)
	if err != nil {
		return err
	}
	defer work.Close()
	plan, err := backup.NewPlan(ctx, r.Source.Store, backup.Point{})
	if err != nil {
		return err
	}
	plan.Identities = r.Identities
	result, err := o.writeMembers(ctx, plan, work)
	if errors.Is(err, backup.ErrEncrypted) {
		return fmt.Errorf("%w; give its private key with --restore-identity-file", err)
	} else if err != nil {
		return err
	}
	for _, warning := range append(plan.Warnings, result.Warnings...) {
		log.Warn("the backup has a problem that did not prevent the restore", "err", warning)
	}
	log.Info("restored the backup", "chain", result.Chain, "revision", result.Revision, "as_of", backup.FormatTime(result.Time),
		"users_and_roles_as_of", backup.FormatTime(result.AuthTime))
	return nil
}

// restoreProgress is a consensusd.Backup that keeps the member waiting until the staging has ended.
type restoreProgress struct {
	ended   chan struct{}
	failure atomic.Pointer[error] // nil during an attempt
}

// Exists implements consensusd.Backup.
func (p *restoreProgress) Exists(ctx context.Context) (bool, error) {
	select {
	case <-p.ended:
		return true, nil
	case <-ctx.Done():
	case <-time.After(shortRestoreMax):
	}
	if err := p.failure.Load(); err != nil {
		return false, fmt.Errorf("restoring the backup failed and will be retried: %w", *err)
	}
	return false, errors.New("this member is restoring the backup")
}
