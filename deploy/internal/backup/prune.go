package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

// deletesMax is the number of concurrent deletions.
const deletesMax = 8

// pruner deletes the files beyond the retention period. It waits for no upload and needs no successful write, so it
// also makes room in a full target.
type pruner struct {
	*Writer
	// The pruner receives from baseAdded, and signals freed after it has deleted files.
	baseAdded, freed chan struct{}
	// badNewest describes the newest base of the target if the pruner has found it corrupt or missing.
	badNewest atomic.Pointer[FileError]

	// manifests is held while a manifest with bases is written, so that a pruned base is not listed again.
	manifests sync.Mutex
	oldest    string // the oldest base that is kept

	intact map[string]*dataMeta // the header of each base that was read, or nil if the base is corrupt
	done   string               // the base up to which pruning is complete
}

func newPruner(w *Writer) *pruner {
	return &pruner{Writer: w, baseAdded: make(chan struct{}, 1), freed: make(chan struct{}, 1), intact: map[string]*dataMeta{}}
}

// run prunes whenever a base leaves the retention period, until ctx ends.
func (p *pruner) run(ctx context.Context) {
	var pauses backoff
	for ctx.Err() == nil {
		wait, err := p.prune(ctx)
		if err != nil {
			p.failed(ctx, "pruning", err)
			_ = clock.Sleep(ctx, pauses.next())
			continue
		}
		pauses = 0
		_ = clock.SleepOrWake(ctx, wait, p.baseAdded)
	}
}

// prune keeps the newest intact base that is older than the retention period, everything after that base, and the chains
// that are not continued. It returns the time until it is due again.
func (p *pruner) prune(ctx context.Context) (time.Duration, error) {
	wait := costlyPauseMax
	if p.config.Retention == 0 {
		return wait, nil
	}
	chains, bases, err := p.load(ctx)
	if err != nil {
		return 0, err
	}
	cutoff, expired := time.Now().Add(-p.config.Retention), bases
	// A chain that was begun with a slow clock appears older than its predecessors, which must still be kept.
	if recent := slices.IndexFunc(bases, func(b baseFile) bool { return b.time.After(cutoff) }); recent >= 0 {
		expired, wait = bases[:recent], min(wait, bases[recent].time.Sub(cutoff))
	}
	for i, b := range slices.Backward(expired) {
		if b.name() == p.done {
			break
		}
		if err := p.check(ctx, b, i == len(bases)-1); err != nil {
			return 0, err
		}
		if meta := p.intact[b.name()]; meta != nil && b.size > 0 {
			return wait, p.pruneBefore(ctx, chains, b, b.holdsAuthUntil(*meta))
		}
	}
	return wait, nil
}

// load returns the chains and the bases of the target, oldest first.
func (p *pruner) load(ctx context.Context) (chains []*chain, bases []baseFile, err error) {
	names, err := chainNames(ctx, p.target)
	if err != nil {
		return nil, nil, err
	}
	for _, name := range names {
		c, err := loadChain(ctx, p.target, name, head{})
		if err != nil {
			return nil, nil, err
		}
		chains = append(chains, c)
		bases = append(bases, c.bases...)
	}
	return chains, bases, nil
}

// check reads a base on which every later point is about to depend, unless an earlier attempt has read it.
func (p *pruner) check(ctx context.Context, b baseFile, newest bool) error {
	if _, known := p.intact[b.name()]; known {
		return nil
	}
	meta, err := checkBase(ctx, p.target, b)
	if problem, bad := errors.AsType[*FileError](err); bad {
		p.status.errors.Inc()
		p.log.Error("reading a base failed; pruning keeps an older base", "error", err)
		if newest {
			p.badNewest.Store(problem)
		}
		p.intact[b.name()] = nil
		return nil
	} else if err != nil {
		return err
	}
	p.intact[b.name()] = &meta
	return nil
}

// pruneBefore deletes everything that precedes the base, except for chains that are not continued. It deletes the
// oldest chain first.
func (p *pruner) pruneBefore(ctx context.Context, chains []*chain, keep baseFile, authUntil time.Time) error {
	if p.lock != nil { // nil while a full target refuses the claim
		if err := p.lock.check(ctx); err != nil {
			return err
		}
	}
	for _, c := range chains {
		if c.name == keep.chain {
			break
		}
		if len(c.bases) > 0 && !c.isContinued(chains) {
			p.log.Warn("keeping a chain beyond the retention period, because no later chain is proven to continue it; "+
				"unless it is the only copy of a lost cluster, delete its folder", "chain", c.name)
			continue
		}
		if err := p.deleteChain(ctx, c.name); err != nil {
			return err
		}
	}
	refused := p.trimManifest(ctx, keep) != nil
	if err := p.deleteFiles(ctx, keep, authUntil); err != nil {
		return err
	}
	if refused {
		if err := p.trimManifest(ctx, keep); err != nil {
			return err
		}
	}
	p.done = keep.name()
	maps.DeleteFunc(p.intact, func(name string, _ *dataMeta) bool { return name < p.done })
	return nil
}

// trimManifest makes a base the oldest one of its chain.
func (p *pruner) trimManifest(ctx context.Context, keep baseFile) error {
	p.manifests.Lock()
	defer p.manifests.Unlock()
	p.oldest = keep.name()
	c, err := loadChain(ctx, p.target, keep.chain, p.status.currentHead())
	if err != nil {
		return err
	}
	kept := slices.DeleteFunc(baseNames(c.bases), func(name string) bool { return name < p.oldest })
	return p.putManifest(ctx, keep.chain, manifest{Bases: kept, Head: c.head})
}

func (p *pruner) deleteChain(ctx context.Context, name string) error {
	_ = p.putManifest(ctx, name, manifest{Pruned: true}) // a full target refuses this mark, which only readers need
	if err := p.deleteFiles(ctx, baseFile{chain: name, kind: kindBase, revision: math.MaxInt64}, time.Time{}); err != nil {
		return err
	}
	if err := p.delete(ctx, name+successorName); err != nil {
		return err
	}
	return p.delete(ctx, name+manifestName)
}

// deleteFiles deletes the bases and the change files of a chain that precede the base, and the auth files up to
// authUntil. A base at the highest possible revision stands for the deletion of all files.
func (w *Writer) deleteFiles(ctx context.Context, keep baseFile, authUntil time.Time) error {
	var deletes errgroup.Group
	deletes.SetLimit(deletesMax)
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	count := 0
	remove := func(name string) {
		count++
		deletes.Go(func() error {
			if err := w.delete(ctx, name); err != nil {
				fail(err)
			}
			return nil
		})
	}
	for b, err := range listBases(ctx, w.target, keep.chain) {
		if err != nil {
			fail(err)
		}
		if ctx.Err() != nil || b.name() >= keep.name() {
			break
		}
		remove(b.name())
	}
	for file, err := range listAuthFiles(ctx, w.target, keep.chain) {
		if err != nil {
			fail(err)
		}
		if ctx.Err() != nil || keep.revision < math.MaxInt64 && file.time.After(authUntil) {
			break
		}
		remove(file.name())
	}
	for file, err := range listChanges(ctx, w.target, keep.chain, 0) {
		if err != nil {
			fail(err)
		}
		if ctx.Err() != nil || file.last > keep.revision {
			break
		}
		remove(file.name())
	}
	_ = deletes.Wait() // ctx holds the first error
	if ctx.Err() == nil && count > 0 {
		clock.Wake(w.pruner.freed)
		w.log.Info("files beyond the retention period deleted", "chain", keep.chain, "files", count)
	}
	return context.Cause(ctx)
}

func (w *Writer) delete(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := w.target.Delete(ctx, name); err != nil {
		return fmt.Errorf("delete %s: %w", name, err)
	}
	return nil
}
