package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/objects"
)

// head records how far a chain has been uploaded.
type head struct {
	Chain    string
	Revision int64
	// File is the newest change file, if the chain has any.
	File string
	// Auth is the newest auth file, or a base if the chain has no auth file.
	Auth string `json:",omitempty"`
	// History is the source's history ID, or 0 if that is unknown.
	History uint64 `json:",omitempty"`
	// Time is a moment up to which every revision that had reached the writer was uploaded.
	Time time.Time
}

// manifest lists the bases of a chain, oldest first.
type manifest struct {
	Bases []string
	Head  head
	// Pruned marks a chain that is being deleted, and Unfinished a chain whose first base is being uploaded.
	Pruned, Unfinished bool
}

// chain is what the manifest, the writer object and the listing of the bases show about a chain.
type chain struct {
	name   string
	bases  []baseFile // oldest first; a missing base has size 0
	head   head
	pruned bool
	// successor is empty if the chain has not ended, or if a release up to 0.9.0 has ended it.
	successor successor
	// unfinished is set if the upload of the first base has not ended, or was interrupted.
	unfinished bool
	// problem is set if the manifest is missing or corrupt.
	problem error
}

// chainNames returns the chains of a target, oldest first. It reads one page of the listing for each chain.
func chainNames(ctx context.Context, target objects.Store) ([]string, error) {
	var names []string
	for after, found := "", true; found; {
		found = false
		for object, err := range target.List(ctx, chainPrefix, after) {
			if err != nil {
				return nil, fmt.Errorf("list the chains: %w", err)
			}
			name, _, nested := strings.Cut(object.Name, "/")
			if nested && chainNumber(name) > 0 && !slices.Contains(names, name) {
				names, after, found = append(names, name), name+"/~", true
				break
			}
		}
	}
	return names, nil
}

// loadChain reads a chain. current is the head in the writer object, which the caller has read before.
func loadChain(ctx context.Context, target objects.Store, name string, current head) (*chain, error) {
	c := &chain{name: name}
	var m manifest
	if c.problem = getMeta(ctx, target, name+manifestName, &m); c.problem != nil && !isFileError(c.problem) {
		return nil, c.problem
	}
	if c.head, c.pruned = m.Head, m.Pruned; c.pruned {
		return c, nil
	}
	if current.Chain == name && current.Revision >= c.head.Revision {
		current.Time = later(current.Time, c.head.Time)
		c.head = current
	}
	for b, err := range listBases(ctx, target, name) {
		if err != nil {
			return nil, err
		}
		if len(m.Bases) == 0 || b.name() >= m.Bases[0] {
			c.bases = append(c.bases, b)
		}
	}
	for _, baseName := range m.Bases {
		i, listed := slices.BinarySearchFunc(c.bases, baseName, func(b baseFile, name string) int { return strings.Compare(b.name(), name) })
		if b, ok := parseBase(name, baseName, 0); ok && !listed {
			c.bases = slices.Insert(c.bases, i, b)
		}
	}
	c.unfinished = m.Unfinished && len(c.bases) == 0 && current.Chain != name
	if err := getMeta(ctx, target, name+successorName, &c.successor); err != nil && !isFileError(err) {
		return nil, err
	}
	return c, nil
}

func isListed(ctx context.Context, target objects.Store, name string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for object, err := range target.List(ctx, name, "") {
		return object.Name == name, err
	}
	return false, nil
}

func listBases(ctx context.Context, target objects.Store, chain string) iter.Seq2[baseFile, error] {
	return listFiles(ctx, target, chain, basesDir, "", parseBase)
}

func listAuthFiles(ctx context.Context, target objects.Store, chain string) iter.Seq2[baseFile, error] {
	return listFiles(ctx, target, chain, authDir, "", parseBase)
}

// listChanges lists the change files that end after the revision, in the order of their last revisions.
func listChanges(ctx context.Context, target objects.Store, chain string, after int64) iter.Seq2[changeFile, error] {
	return listFiles(ctx, target, chain, changesDir, changesFrom(chain, after+1), parseChanges)
}

// listFiles skips objects with other names, because they are not files of the backup.
func listFiles[F any](ctx context.Context, target objects.Store, chain, dir, after string,
	parse func(chain, name string, size int64) (F, bool),
) iter.Seq2[F, error] {
	return func(yield func(F, error) bool) {
		for object, err := range target.List(ctx, chain+dir, after) {
			if err != nil {
				var none F
				yield(none, fmt.Errorf("list %s: %w", chain+dir, err))
				return
			}
			if file, ok := parse(chain, object.Name, object.Size); ok && !yield(file, nil) {
				return
			}
		}
	}
}

// ErrNoBackup reports a target without a chain.
var ErrNoBackup = errors.New("no backup found")

// catalog holds the chains of a target that are neither pruned nor unfinished, oldest first.
type catalog struct {
	chains []*chain
	// problem is set if the writer object is missing or corrupt.
	problem error
	// released is set if the last writer has stopped in an orderly way.
	released bool
}

func loadCatalog(ctx context.Context, target objects.Store) (*catalog, error) {
	var state writerState
	cat := &catalog{problem: getMeta(ctx, target, writerName, &state)}
	if cat.problem != nil && !isFileError(cat.problem) {
		return nil, cat.problem
	}
	cat.released = state.Released
	names, err := chainNames(ctx, target)
	if err != nil {
		return nil, err
	}
	if lost := state.Head.Chain; lost != "" && !slices.Contains(names, lost) {
		names = append(names, lost)
		slices.Sort(names)
	}
	for _, name := range names {
		c, err := loadChain(ctx, target, name, state.Head)
		if err != nil {
			return nil, err
		}
		if !c.pruned && !c.unfinished {
			cat.chains = append(cat.chains, c)
		}
	}
	if len(cat.chains) == 0 {
		return nil, ErrNoBackup
	}
	return cat, nil
}

// Exists reports whether the target holds a backup, which may be corrupt. A target that cannot be read is an error.
func Exists(ctx context.Context, target objects.Store) (bool, error) {
	_, err := loadCatalog(ctx, target)
	if errors.Is(err, ErrNoBackup) {
		return false, nil
	}
	return err == nil, err
}
