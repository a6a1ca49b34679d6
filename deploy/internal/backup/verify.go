package backup

import (
	"context"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/objects"
	"github.com/quartet-kv/quartet/services/lib/progress"
)

// verifyAttempts bounds how often a chain is read again because the writer pruned it during the verification.
const verifyAttempts = 3

// Verification is the result of Verify.
type Verification struct {
	Chains, Bases, Files, Revisions, Bytes int64
	// Undecrypted is set if encrypted files were checked by their checksums only.
	Undecrypted bool
	// Age is how far the end of the newest chain was in the past when the verification began.
	Age time.Duration
	// Problems holds a *FileError for everything that is missing or corrupt.
	Problems []error
}

// Verify reads and decodes every file of a target. It returns an error only if it could not complete the check.
func Verify(ctx context.Context, target objects.Store, ids Identities, report progress.Func) (Verification, error) {
	var total Verification
	cat, err := loadCatalog(ctx, target)
	if err != nil {
		return total, err
	}
	if cat.problem != nil {
		total.Problems = append(total.Problems, cat.problem)
	}
	if newest := cat.chains[len(cat.chains)-1]; len(newest.bases) > 0 {
		plan, err := planChain(ctx, target, newest, Point{})
		if err != nil {
			return total, err
		}
		total.Age = time.Since(plan.endTime)
	}
	for _, c := range cat.chains {
		v, err := verifyDespitePruning(ctx, target, c, ids, report)
		if err != nil {
			return total, err
		}
		total.Undecrypted = total.Undecrypted || v.Undecrypted
		total.Chains += v.Chains
		total.Bases += v.Bases
		total.Files += v.Files
		total.Revisions += v.Revisions
		total.Bytes += v.Bytes
		total.Problems = append(total.Problems, v.Problems...)
	}
	return total, nil
}

func verifyDespitePruning(ctx context.Context, target objects.Store, c *chain, ids Identities, report progress.Func) (Verification, error) {
	for attempt := 1; ; attempt++ {
		v, err := verifyChain(ctx, target, c, ids, report)
		if err != nil || len(v.Problems) == 0 || len(c.bases) == 0 || attempt == verifyAttempts {
			return v, err
		}
		now, err := loadChain(ctx, target, c.name, c.head)
		switch {
		case err != nil:
			return v, err
		case len(now.bases) == 0 && (now.pruned || c.problem == nil && isMissing(now.problem)):
			return Verification{}, nil
		case len(now.bases) == 0 || now.bases[0].name() == c.bases[0].name():
			return v, nil
		}
		c = now
	}
}

func verifyChain(ctx context.Context, target objects.Store, c *chain, ids Identities, report progress.Func) (Verification, error) {
	v := Verification{Chains: 1}
	authFiles, err := c.authFiles(ctx, target, nil)
	if err != nil {
		return v, err
	}
	named := map[string]bool{}
	var pruned time.Time // pruning deletes the auth files that add nothing to the oldest intact base
	for _, b := range slices.Concat(c.bases, authFiles) {
		if b.size == 0 {
			continue // it is reported below
		}
		meta, err := readBase(ctx, target, b, ids, "", report)
		if isFileError(err) {
			v.Problems = append(v.Problems, err)
		} else if err != nil {
			return v, err
		}
		v.Undecrypted = v.Undecrypted || !ids.canTry(meta)
		v.Bytes += b.size
		named[meta.Auth] = true
		if b.kind == kindBase {
			v.Bases++
			if err == nil && pruned.IsZero() {
				pruned = b.holdsAuthUntil(meta)
			}
		}
	}
	var listed spans
	for f, err := range prefetch(ctx, target, listChanges(ctx, target, c.name, c.start())) {
		if err != nil {
			return v, err
		}
		if err = f.err; err == nil {
			var meta dataMeta
			meta, err = checkChanges(f.changeFile, f.data, ids)
			named[meta.Auth] = true
		}
		if isFileError(err) {
			v.Problems = append(v.Problems, err)
		} else if err != nil {
			return v, err
		}
		listed.add(f.changeFile)
		v.Files, v.Bytes = v.Files+1, v.Bytes+f.size
		report.Report("reading the changes", f.last-c.start(), max(c.head.Revision, f.last)-c.start())
	}
	for _, run := range listed {
		v.Revisions += run.to - max(run.from, c.start())
	}
	v.Problems = append(v.Problems, c.missing(listed)...)
	if authFiles, err = c.authFiles(ctx, target, named); err != nil {
		return v, err
	}
	for _, f := range authFiles {
		if f.size == 0 && f.time.After(pruned) {
			v.Problems = append(v.Problems, &FileError{Name: f.name(), Problem: "is missing or empty"})
		}
	}
	return v, nil
}
