package backup

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/objects"
)

// Point selects the state to restore. Without a revision and a time, it selects the end of the newest chain.
type Point struct {
	Revision int64
	Time     time.Time
	// Chain is the name or the number of a chain. If it is empty, the revision or the time determines the chain.
	Chain string
	// AcceptEarlier accepts the last state before the point that the backup can restore.
	AcceptEarlier bool
}

func (p Point) String() string {
	switch {
	case p.Revision > 0:
		return fmt.Sprintf("revision %d", p.Revision)
	case !p.Time.IsZero():
		return "time " + FormatTime(p.Time)
	}
	return "the newest revision"
}

// Plan is a point in one chain. Changes that the writer adds later do not move it.
type Plan struct {
	// Warnings describe files that are missing or corrupt and do not prevent the restore.
	Warnings []error
	// Candidates is not empty if the point asks for the latest state, and several chains may hold that state. It then
	// has their ends, oldest first.
	Candidates []*Plan
	// Identities decrypt the chain. The caller sets them before Restore.
	Identities Identities

	target objects.Store
	point  Point
	chain  *chain
	// end and endTime are the end of the chain, including revisions whose files are missing.
	end     int64
	endTime time.Time
	// highest is the highest revision of all chains, or the argument of Exceed.
	highest int64
	// released is set if the last writer has stopped in an orderly way.
	released bool
}

// NewPlan finds the chain that holds the point. The caller must check Candidates before it restores a cluster.
func NewPlan(ctx context.Context, target objects.Store, point Point) (*Plan, error) {
	cat, err := loadCatalog(ctx, target)
	if err != nil {
		return nil, err
	}
	chains := slices.Clone(cat.chains)
	if point.Chain != "" {
		chains = slices.DeleteFunc(chains, func(c *chain) bool {
			return c.name != point.Chain && strconv.Itoa(chainNumber(c.name)) != strings.TrimLeft(point.Chain, "0")
		})
		if len(chains) == 0 {
			return nil, fmt.Errorf(`--chain=%s: the backup has no such chain; "quartet backup list" shows the chains`, point.Chain)
		}
	}
	if point.Revision == 0 && point.Time.IsZero() {
		if chains = chains[len(chains)-1:]; len(chains[0].bases) == 0 {
			return nil, fmt.Errorf("%w; select an older chain with --chain", chains[0].errNoBase())
		}
	}
	plan, err := choose(ctx, target, chains, point)
	if err != nil {
		return nil, err
	}
	plan.released = cat.released
	plan.highest = plan.end
	for _, c := range cat.chains {
		plan.highest = max(plan.highest, c.start(), c.head.Revision)
	}
	for _, problem := range []error{cat.problem, plan.chain.problem} {
		if problem != nil {
			plan.Warnings = append(plan.Warnings, fmt.Errorf("%w; the loss of the chain's newest files would go unnoticed", problem))
		}
	}
	if point.Chain == "" && point.Revision == 0 && (point.Time.IsZero() || plan.beyondEnd()) {
		plan.Candidates, err = candidates(ctx, target, cat.chains, plan.chain)
	}
	return plan, err
}

// candidates returns plans for the end of a chain, and for the ends of the older chains that it does not continue. It returns
// nil if there are no such chains. A lost chain stops counting after a restore, because that restore was the user's choice.
func candidates(ctx context.Context, target objects.Store, chains []*chain, chosen *chain) ([]*Plan, error) {
	var plans []*Plan
	for _, c := range chains[:slices.Index(chains, chosen)+1] {
		if len(c.bases) == 0 {
			continue
		}
		p, err := planChain(ctx, target, c, Point{})
		if err != nil {
			return nil, err
		}
		if c == chosen || p.end > chosen.start() || c.successor.Descent == descentRefuted && !isBumped(p.end, chosen.start()) {
			plans = append(plans, p)
		}
	}
	if len(plans) == 1 {
		return nil, nil
	}
	return plans, nil
}

// String describes the extent of the plan's chain.
func (p *Plan) String() string {
	c := p.chain
	return fmt.Sprintf("%s: revisions %d to %d, times %s to %s", c.name, c.start(), p.end, FormatTime(c.bases[0].time), FormatTime(p.endTime))
}

// BaseBytes returns the size of the chain's newest base.
func (p *Plan) BaseBytes() int64 { return p.chain.bases[len(p.chain.bases)-1].size }

func choose(ctx context.Context, target objects.Store, chains []*chain, point Point) (*Plan, error) {
	var holding, earlier []*Plan // newest first
	var extents []string
	for _, c := range slices.Backward(chains) {
		if len(c.bases) == 0 {
			extents = append(extents, c.errNoBase().Error())
			continue
		}
		p, err := planChain(ctx, target, c, point)
		if err != nil {
			return nil, err
		}
		extents = append(extents, p.String())
		switch {
		case !p.includes(c.start(), c.bases[0].time):
		case p.beyondEnd():
			earlier = append(earlier, p)
		default:
			holding = append(holding, p)
		}
	}
	list := "\n  " + strings.Join(extents, "\n  ")
	switch {
	case len(holding) > 1 && point.Revision > 0:
		// A chain repeats the revisions of an older chain only if the source was replaced or restored.
		return nil, fmt.Errorf("%s is in %d chains, whose histories may differ; select one with --chain:%s", point, len(holding), list)
	case len(holding) > 0:
		return holding[0], nil
	case len(earlier) > 0 && point.AcceptEarlier:
		return earlier[0], nil
	case len(earlier) > 0:
		return nil, fmt.Errorf("%s is outside the backup; --accept-earlier restores the last state before it. The backup holds:%s", point, list)
	}
	return nil, fmt.Errorf("%s is outside the backup, which holds:%s", point, list)
}

func planChain(ctx context.Context, target objects.Store, c *chain, point Point) (*Plan, error) {
	newest := c.bases[len(c.bases)-1]
	p := &Plan{target: target, point: point, chain: c, end: max(newest.revision, c.head.Revision), endTime: later(newest.time, c.head.Time)}
	for file, err := range listChanges(ctx, target, c.name, p.end-1) {
		if err != nil {
			return nil, err
		}
		p.end, p.endTime = file.last, later(p.endTime, file.lastTime)
	}
	return p, nil
}

// includes reports whether a revision or a base with the given time is at or before the point.
func (p *Plan) includes(revision int64, t time.Time) bool {
	return revision <= p.last() && (p.point.Time.IsZero() || !t.After(p.point.Time))
}

// last returns the highest revision that the restore may reach.
func (p *Plan) last() int64 {
	if p.point.Revision > 0 {
		return min(p.point.Revision, p.end)
	}
	return p.end
}

func (p *Plan) beyondEnd() bool { return p.point.Revision > p.end || p.point.Time.After(p.endTime) }
