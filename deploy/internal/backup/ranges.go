package backup

import (
	"context"
	"fmt"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/objects"
)

// Range is a sequence of revisions of one chain, each of which can be restored.
type Range struct {
	Chain         string    `json:"chain"`
	FirstRevision int64     `json:"firstRevision"`
	LastRevision  int64     `json:"lastRevision"`
	FirstTime     time.Time `json:"firstTime"`
	LastTime      time.Time `json:"lastTime"`
	Bases         int       `json:"bases"`
	Files         int64     `json:"changeFiles"`
	Bytes         int64     `json:"bytes"`
}

// span is a run of change files without a gap. It leads from the state at revision from to the state at revision to.
type span struct {
	from, to     int64
	end          time.Time
	files, bytes int64
}

// spans folds change files, which must be added in the order of their last revisions. Its size grows only with the gaps.
type spans []span

func (s *spans) add(c changeFile) {
	next := span{from: c.first - 1, to: c.last, end: c.lastTime, files: 1, bytes: c.size}
	for n := len(*s); n > 0 && (*s)[n-1].to >= next.from; n-- {
		previous := (*s)[n-1]
		next.from, next.end = min(next.from, previous.from), later(next.end, previous.end)
		next.files, next.bytes = next.files+previous.files, next.bytes+previous.bytes
		*s = (*s)[:n-1]
	}
	*s = append(*s, next)
}

// start returns the revision of the oldest base. Earlier changes are pruned.
func (c *chain) start() int64 {
	if len(c.bases) == 0 {
		return 0
	}
	return c.bases[0].revision
}

func (c *chain) spans(ctx context.Context, target objects.Store, after int64) (spans, error) {
	var s spans
	for file, err := range listChanges(ctx, target, c.name, after) {
		if err != nil {
			return nil, err
		}
		s.add(file)
	}
	return s, nil
}

// ranges returns what the bases that exist and the spans can restore.
func (c *chain) ranges(s spans) []Range {
	var ranges []Range
	for _, b := range c.bases {
		if b.size == 0 {
			continue
		}
		if len(ranges) == 0 || ranges[len(ranges)-1].LastRevision < b.revision {
			r := Range{Chain: c.name, FirstRevision: b.revision, LastRevision: b.revision, FirstTime: b.time}
			for _, run := range s {
				if run.from <= b.revision && b.revision < run.to {
					r.LastRevision, r.LastTime, r.Files, r.Bytes = run.to, run.end, run.files, run.bytes
				}
			}
			if r.FirstRevision <= c.head.Revision && c.head.Revision <= r.LastRevision {
				r.LastTime = later(r.LastTime, c.head.Time)
			}
			ranges = append(ranges, r)
		}
		r := &ranges[len(ranges)-1]
		r.LastTime, r.Bases, r.Bytes = later(r.LastTime, b.time).UTC(), r.Bases+1, r.Bytes+b.size
	}
	return ranges
}

// missing returns an error for every base and every run of revisions that the chain should have and does not list.
func (c *chain) missing(s spans) []error {
	var problems []error
	// A writer that is killed after the upload of the first base leaves no manifest, and no changes.
	if c.problem != nil && (!isMissing(c.problem) || len(s) > 0) {
		problems = append(problems, c.problem)
	}
	if len(c.bases) == 0 {
		return append(problems, c.errNoBase())
	}
	for _, b := range c.bases {
		if b.size == 0 {
			problems = append(problems, &FileError{Name: b.name(), Problem: "is missing or empty"})
		}
	}
	reached := c.start()
	for _, run := range s {
		if run.from > reached {
			problems = append(problems, c.errGap(reached+1, run.from))
		}
		reached = run.to
	}
	if end := max(c.head.Revision, c.bases[len(c.bases)-1].revision); end > reached {
		problems = append(problems, c.errGap(reached+1, end))
	}
	return problems
}

func (c *chain) errNoBase() error {
	return &FileError{Name: c.name + basesDir + "*.base", Problem: "is missing: the chain has no base"}
}

// errGap names the last file of a gap. Unless that file is the head, only the beginning of its name is known.
func (c *chain) errGap(first, last int64) error {
	name := changesFrom(c.name, last) + "-*.changes"
	if last == c.head.Revision && c.head.File != "" {
		name = c.head.File
	}
	return &FileError{Name: name, Problem: fmt.Sprintf("is missing: no file holds revisions %d to %d", first, last)}
}

// List returns the restorable ranges, oldest first, and the files that are missing. It reads no base and no change file.
func List(ctx context.Context, target objects.Store) (ranges []Range, problems []error, err error) {
	cat, err := loadCatalog(ctx, target)
	if err != nil {
		return nil, nil, err
	}
	if cat.problem != nil {
		problems = append(problems, cat.problem)
	}
	for _, c := range cat.chains {
		s, err := c.spans(ctx, target, c.start())
		if err != nil {
			return nil, nil, err
		}
		ranges, problems = append(ranges, c.ranges(s)...), append(problems, c.missing(s)...)
	}
	return ranges, problems, nil
}
