package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/services/lib/progress"
)

const (
	// overlapFilesMax is how many files after a gap are searched for an overlapping file that closes the gap.
	overlapFilesMax = 64
	// A restore to a time warns if it may lack writes that precede the time by more than timeUncertaintyMax.
	timeUncertaintyMax = 5 * time.Second
)

// Importer is a store that a restore fills. *offline.Import implements it.
type Importer interface {
	Revision() int64
	Apply(revision int64, events []*mvccpb.Event) error
	Grant(id, ttl int64)
	Revoke(id int64)
	Leases() []int64
}

// Restored describes the state that a restore has reached.
type Restored struct {
	Chain, Base string
	Revision    int64
	// Time is when the revision reached the backup, or when the base was taken if no revision was applied to it.
	Time time.Time
	// AuthTime is when the restored users and roles were saved.
	AuthTime time.Time
	// Earlier is the reason why the point was not reached. It is nil unless Point.AcceptEarlier is set.
	Earlier error
	// Warnings describe newer bases that could not be used, and a time at which the backup was behind the source.
	Warnings []error

	// These fields are for RestoreAuth.
	base, newestBase baseFile        // the base that was used, and the newest one at or before the point
	authUntil        time.Time       // see holdsAuthUntil
	authNamed        map[string]bool // the dataMeta.Auth of the change files that were read
}

// Restore downloads a base to the path snapshot, calls open once to load it, and applies the changes up to the point.
// A caller that needs the users and roles calls RestoreAuth next. The caller finishes or discards the Importer, and
// removes the snapshot.
func (p *Plan) Restore(ctx context.Context, snapshot string, open func() (Importer, error), report progress.Func) (Restored, error) {
	result := Restored{Chain: p.chain.name, authNamed: map[string]bool{}}
	if err := p.fetchBase(ctx, snapshot, &result, report); err != nil {
		return result, err
	}
	store, err := open()
	if err != nil {
		return result, err
	}
	if store.Revision() != result.Revision {
		return result, corrupt(result.Base, fmt.Sprintf("its snapshot is at revision %d", store.Revision()))
	}
	switch err := p.applyChanges(ctx, store, &result, report); {
	case isFileError(err) && p.point.AcceptEarlier:
		result.Earlier = err
	case isFileError(err):
		return result, fmt.Errorf("%w\ncannot restore %s; --accept-earlier restores revision %d of %s instead",
			err, p.point, result.Revision, FormatTime(result.Time))
	case err != nil:
		return result, err
	case p.beyondEnd():
		result.Earlier = fmt.Errorf("the chain ends before %s", p.point)
	}
	return result, nil
}

// fetchBase downloads the newest intact base at or before the point, and records that base in result.
func (p *Plan) fetchBase(ctx context.Context, snapshot string, result *Restored, report progress.Func) error {
	var problems []error
	for _, b := range slices.Backward(p.chain.bases) {
		if !p.includes(b.revision, b.time) {
			continue
		}
		if len(problems) == 0 {
			result.newestBase = b
		}
		meta, err := readBase(ctx, p.target, b, p.Identities, snapshot, report)
		if isFileError(err) {
			problems = append(problems, err)
			continue
		} else if err != nil {
			return err
		}
		result.Base, result.Revision, result.Time, result.AuthTime = b.name(), b.revision, b.time, b.time
		result.base = b
		result.authUntil = b.holdsAuthUntil(meta)
		for _, problem := range problems {
			result.Warnings = append(result.Warnings, fmt.Errorf("%w; an older base was used", problem))
		}
		return nil
	}
	return fmt.Errorf("%w\ncannot restore %s: no base at or before it is intact", errors.Join(problems...), p.point)
}

// applyChanges advances store and result to the point. It returns a *FileError if no intact file holds the next revision.
func (p *Plan) applyChanges(ctx context.Context, store Importer, result *Restored, report progress.Func) error {
	start := result.Revision
	if start == p.last() {
		return nil
	}
	var obstacle error // the first reason why the next revision could not be read
	skipped := 0
	for f, err := range prefetch(ctx, p.target, listChanges(ctx, p.target, p.chain.name, start)) {
		if err != nil {
			return err
		}
		next := result.Revision + 1
		if f.last < next {
			continue
		}
		records, meta, err := f.decode(p.Identities)
		if isFileError(err) && f.first == next && !p.includes(next, f.firstTime) {
			return nil // the file's name shows that the restore does not need the file
		}
		if f.first > next {
			err = p.chain.errGap(next, f.first-1)
		}
		if err != nil {
			if !isFileError(err) {
				return err
			}
			if obstacle == nil {
				obstacle = err
			}
			if skipped++; skipped == overlapFilesMax {
				break
			}
			continue
		}
		obstacle, skipped = nil, 0
		result.authNamed[meta.Auth] = true
		for _, r := range records[next-f.first:] {
			if !p.includes(r.revision, r.time) {
				if !p.point.Time.IsZero() && p.point.Time.Sub(r.earliest) > timeUncertaintyMax {
					result.Warnings = append(result.Warnings, fmt.Errorf(
						"the backup was behind the source from %s to %s, so revision %d and later ones may have been written before %s; --to-revision restores them",
						FormatTime(r.earliest), FormatTime(r.time), r.revision, FormatTime(p.point.Time)))
				}
				return nil
			}
			if err := apply(store, r); err != nil {
				return fmt.Errorf("apply revision %d of %s: %w", r.revision, f.name(), err)
			}
			result.Revision, result.Time = r.revision, r.time
		}
		if result.Revision == p.last() {
			return nil
		}
		report.Report("applying the changes", result.Revision-start, p.last()-start)
	}
	if obstacle != nil {
		return obstacle
	}
	return p.chain.errGap(result.Revision+1, p.end)
}

func apply(store Importer, r record) error {
	for _, change := range r.leases {
		switch change.kind {
		case leaseGrant:
			for _, id := range change.ids {
				store.Grant(id, change.ttl)
			}
		case leaseRevoke:
			for _, id := range change.ids {
				store.Revoke(id)
			}
		case leaseRetain:
			slices.Sort(change.ids)
			for _, id := range store.Leases() {
				if _, retained := slices.BinarySearch(change.ids, id); !retained {
					store.Revoke(id)
				}
			}
		default:
			return fmt.Errorf("unknown kind %d of lease change", change.kind)
		}
	}
	return store.Apply(r.revision, r.events)
}
