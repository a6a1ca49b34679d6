package authn

import (
	"context"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// The default terms of the copy, and the limit of longer ones. All releases must agree on them.
const (
	termOn = 50 * time.Millisecond
	// termOff applies while auth is disabled. It can be long, because only AuthEnable waits for it.
	termOff = 500 * time.Millisecond
	termMax = 2500 * time.Millisecond
	// driftShare divides a term. The result allows for clocks that run at different speeds.
	driftShare = 10
)

const (
	// roundsPerTerm is the length of a longer term in rounds.
	roundsPerTerm = 5
	// roundsMeasured is the number of recent rounds whose median is the usual time.
	roundsMeasured = 5
	// roundNoticeable is the time from which a round is worth keeping out of a client's call.
	roundNoticeable = 2 * time.Millisecond
	// remeasureAfter is the time between the rounds of a distant gateway that does not keep its lease.
	remeasureAfter = 2 * time.Second
)

// Terms tells the other gateways that this gateway needs more than the default term. A term of 0 is the default.
type Terms interface {
	// Request asks for a term, and gives up any longer one. It does not block.
	Request(term time.Duration)
	// Granted returns the term of a round that begins after the call. It never exceeds the last request.
	Granted() time.Duration
	// Longest returns the longest term that any gateway can still use for a copy from before a position.
	Longest(ctx context.Context, at logid.ID) (time.Duration, error)
}

func defaultTerm(enabled bool) time.Duration {
	if enabled {
		return termOn
	}
	return termOff
}

// distance derives the term that a gateway needs from the times of its rounds.
type distance struct {
	// rounds has the times of the recent rounds that had an answer, newest first.
	rounds [roundsMeasured]time.Duration
	// term is 0 while the default term is sufficient.
	term time.Duration
}

// add records the time of a round. The term changes only by half or more, because each change costs a log entry.
func (d *distance) add(took, byDefault time.Duration) {
	copy(d.rounds[1:], d.rounds[:])
	d.rounds[0] = took
	current := max(d.term, byDefault)
	ideal := min(roundsPerTerm*d.usual(), termMax)
	switch {
	case ideal <= byDefault:
		d.term = 0
	case 2*ideal >= 3*current, 3*ideal <= 2*current:
		d.term = ideal
	}
}

func (d *distance) usual() time.Duration {
	sorted := d.rounds
	slices.Sort(sorted[:])
	return sorted[len(sorted)/2]
}

// noticeable reports whether a call would probably notice its wait for a round.
func (d *distance) noticeable() bool { return max(d.rounds[0], d.usual()) >= roundNoticeable }

// renewalAge returns the age of a round at which the next one begins. That round may take twice the usual time, or a quarter
// of the term. Without clients, or if the term is too short for that, rounds only keep the measurement current.
func (d *distance) renewalAge(term time.Duration, connected bool) time.Duration {
	lead := max(2*d.usual(), term/4)
	if !connected || lead >= term {
		return remeasureAfter
	}
	return term - lead
}

// outwaitCopies returns when no gateway trusts a copy from before a change. The change has the position at, and was
// applied before the time applied. If no store reports the gateways' terms, it waits for the longest possible term.
func (g *Guard) outwaitCopies(ctx context.Context, at logid.ID, applied time.Time, byDefault time.Duration) error {
	limited, cancel := context.WithDeadline(ctx, applied.Add(termMax))
	defer cancel()
	longest, err := g.Terms.Longest(limited, at)
	if err != nil {
		longest = termMax
	}
	term := max(byDefault, min(longest, termMax))
	return clock.Sleep(ctx, term+term/driftShare-time.Since(applied))
}
