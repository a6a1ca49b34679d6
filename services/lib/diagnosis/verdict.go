package diagnosis

import (
	"fmt"
	"slices"

	"github.com/dustin/go-humanize/english"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// LagMax is the number of entries by which the log or the store of a healthy member may trail. Under load, no member is
// exactly current. The leader allows a learner the same lag when it promotes the learner.
const LagMax = 1000

// The states of a verdict.
const (
	Healthy  = "Healthy"
	Degraded = "Degraded"
	Failing  = "Failing"
)

// Judge returns the verdict on an overview. The cluster is healthy if it has no finding that impairs it, and has settled.
func Judge(c *gatewaypb.Cluster) *gatewaypb.Verdict {
	findings := slices.DeleteFunc(List(c.Findings).Sorted(), func(f *gatewaypb.Finding) bool { return f.Severity == Info })
	attention := english.Plural(len(findings), "finding needs", "findings need") + " attention"
	worst := slices.IndexFunc(findings, Impairs)
	v := &gatewaypb.Verdict{State: Degraded, Problem: unsettled(c), Redundancy: redundancy(c)}
	switch {
	case worst >= 0 && findings[worst].Severity == Page:
		return &gatewaypb.Verdict{State: Failing, Summary: attention, Problem: describe(findings[worst])}
	case worst >= 0:
		v.Summary = "the cluster serves, but " + attention
		v.Problem = describe(findings[worst])
	case v.Problem != "":
		v.Summary = v.Problem
	default:
		v.State = Healthy
		v.Summary = fmt.Sprintf("%s, %s", english.Plural(len(c.Members), "member", ""), english.Plural(len(c.Gateways), "gateway", ""))
		if len(findings) > 0 {
			v.Summary += "; " + attention
		}
	}
	return v
}

func describe(f *gatewaypb.Finding) string { return f.Subject + ": " + f.Detail }

// unsettled returns what a cluster still lacks after a start or an election, or "". These states are normally too
// brief for a finding.
func unsettled(c *gatewaypb.Cluster) string {
	if Leader(c) == nil {
		return "no leader is elected"
	}
	for _, m := range c.Members {
		state := MemberProblem(c, m)
		if state != "" {
			return "member " + name(m) + " " + state
		}
	}
	switch {
	case !slices.ContainsFunc(c.Members, (*gatewaypb.Member).GetLessor):
		return "no lessor is primary"
	case len(c.Gateways) == 0:
		return "no gateway is registered"
	default:
		return ""
	}
}

// LacksQuorum reports whether the gateway that made an overview reaches no majority of the voters. The other members may
// still serve, so such an overview says nothing about the leader, the other gateways or NATS.
func LacksQuorum(c *gatewaypb.Cluster) bool { return List(c.Findings).Has(NoQuorum) }
