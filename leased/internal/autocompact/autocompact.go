// Package autocompact implements etcd's automatic compaction, with etcd's two modes and intervals.
//
//   - In periodic mode, the interval is the retention, but at most one hour. The compactor samples the
//     revision ten times in each interval. Once the retention has passed, and then once in each interval,
//     it compacts to the revision that was current one retention ago.
//   - In revision mode, the compactor runs every five minutes and keeps the configured number of revisions.
//
// Every lessor samples revisions, but only the primary lessor proposes compactions.
package autocompact

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// Modes of etcd.
const (
	Periodic = "periodic"
	Revision = "revision"
)

const (
	periodicIntervalMax  = time.Hour
	notesPerInterval     = 10
	revisionModeInterval = 5 * time.Minute
	// proposeMax bounds one try.
	proposeMax = 10 * time.Second
)

// Policy says what to keep. The zero value keeps everything.
type Policy struct {
	// Period is how long revisions stay; for the periodic mode.
	Period time.Duration
	// Revisions is how many stay; for the revision mode.
	Revisions int64
}

// Parse reads etcd's two flags. In the periodic mode, a retention without a unit is a number of hours.
// A retention of 0 keeps everything. An empty value selects the flag's default, as in etcd.
func Parse(mode, retention string) (Policy, error) {
	const hoursMax = math.MaxInt64 / int64(time.Hour)
	mode, retention = cmp.Or(mode, Periodic), cmp.Or(retention, "0")
	n, err := strconv.ParseInt(retention, 10, 64)
	switch {
	case mode != Periodic && mode != Revision:
		return Policy{}, fmt.Errorf("--auto-compaction-mode=%s: use %s or %s", mode, Periodic, Revision)
	case err == nil && n < 0:
		return Policy{}, fmt.Errorf("--auto-compaction-retention=%s: must not be negative", retention)
	case err == nil && mode == Revision:
		return Policy{Revisions: n}, nil
	case err == nil:
		return Policy{Period: time.Duration(min(n, hoursMax)) * time.Hour}, nil
	case mode == Revision:
		return Policy{}, fmt.Errorf("--auto-compaction-retention=%s: must be a number of revisions", retention)
	}
	d, err := settings.ParseDuration(retention)
	if err != nil || d < 0 {
		return Policy{}, fmt.Errorf("--auto-compaction-retention=%s: use hours, or a duration such as 30m or 7d", retention)
	}
	return Policy{Period: d}, nil
}

// interval is the time between compactions, and step that between notes.
func (p Policy) interval() (interval, step time.Duration) {
	if p.Revisions > 0 {
		return revisionModeInterval, revisionModeInterval
	}
	interval = min(p.Period, periodicIntervalMax)
	return interval, max(interval/notesPerInterval, time.Millisecond)
}

// schedule finds what to compact; it is told the revision at every step.
type schedule struct {
	Policy
	notes []int64
	// due is when the next periodic compaction may be; last what was compacted.
	due  time.Duration
	last int64
}

func newSchedule(p Policy, now time.Duration) *schedule {
	return &schedule{Policy: p, due: now + p.Period}
}

// next is the revision to compact now, 0 if none.
func (s *schedule) next(now time.Duration, revision int64) int64 {
	target := revision - s.Revisions
	if s.Revisions == 0 {
		_, step := s.interval()
		target = 0
		if len(s.notes) > 0 && now >= s.due {
			target = s.notes[0]
		}
		if s.notes = append(s.notes, revision); len(s.notes) > int(s.Period/step) {
			s.notes = s.notes[1:]
		}
	}
	if target <= 0 || target == s.last {
		return 0
	}
	return target
}

// compacted says that a revision was compacted, here or by somebody else.
func (s *schedule) compacted(now time.Duration, revision int64) {
	interval, _ := s.interval()
	s.last, s.due = revision, now+interval
}

// Compactor proposes compactions.
type Compactor struct {
	Policy Policy
	Clock  clock.Clock
	Log    *slog.Logger
	// State is the revision of the own store, 0 while it is not known, and
	// whether this is the primary lessor.
	State func(context.Context) (revision int64, primary bool)
	// Propose puts a command into the log and waits for its outcome.
	Propose func(ctx context.Context, kind logpb.Command_Kind, body []byte) (*storepb.Outcome, error)
}

// Run proposes compactions until ctx ends.
func (c *Compactor) Run(ctx context.Context) error {
	if c.Policy == (Policy{}) {
		<-ctx.Done()
		return nil
	}
	_, step := c.Policy.interval()
	tick := c.Clock.Ticker(step)
	defer tick.Stop()
	s := newSchedule(c.Policy, c.Clock.Now())
	for {
		if revision, primary := c.State(ctx); revision > 0 {
			if target := s.next(c.Clock.Now(), revision); target > 0 && primary && c.compact(ctx, target) {
				s.compacted(c.Clock.Now(), target)
			}
		}
		select {
		case <-tick.C():
		case <-ctx.Done():
			return nil
		}
	}
}

func (c *Compactor) compact(ctx context.Context, revision int64) bool {
	body, err := proto.Marshal(&etcdserverpb.CompactionRequest{Revision: revision})
	if err == nil {
		ctx, cancel := context.WithTimeout(ctx, proposeMax)
		defer cancel()
		_, err = c.Propose(ctx, logpb.Command_COMPACT, body)
	}
	if err != nil && !errors.Is(err, rpctypes.ErrGRPCCompacted) {
		c.Log.Warn("automatic compaction failed; retrying later", "revision", revision, "err", err)
		return false
	}
	c.Log.Info("automatic compaction committed", "revision", revision)
	return true
}
