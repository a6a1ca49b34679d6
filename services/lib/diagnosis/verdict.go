package diagnosis

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize/english"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// LagMax is the number of entries by which the log or the store of a healthy member may trail. Under load, no member is
// exactly current. The leader allows a learner the same lag when it promotes the learner.
const LagMax = 1000

// Judge returns the verdict on an overview. The cluster is healthy if it has no finding that impairs it, and has settled.
func Judge(c *gatewaypb.Cluster) *gatewaypb.Verdict {
	findings := slices.DeleteFunc(List(c.Findings).Sorted(), func(f *gatewaypb.Finding) bool { return f.Severity == Info })
	attention := english.Plural(len(findings), "finding needs", "findings need") + " attention"
	worst := slices.IndexFunc(findings, func(f *gatewaypb.Finding) bool { return KindOf(f).Impairs })
	v := &gatewaypb.Verdict{State: "Degraded", Problem: unsettled(c), Redundancy: redundancy(c)}
	switch {
	case worst >= 0 && findings[worst].Severity == Page:
		return &gatewaypb.Verdict{State: "Failing", Summary: attention, Problem: describe(findings[worst])}
	case worst >= 0:
		v.Summary = "the cluster serves, but " + attention
		v.Problem = describe(findings[worst])
	case v.Problem != "":
		v.Summary = v.Problem
	default:
		v.State = "Healthy"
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

// MemberProblem returns why a member does not serve or has not caught up, or "". The text continues the member's name.
func MemberProblem(c *gatewaypb.Cluster, m *gatewaypb.Member) string {
	switch {
	case m.Trouble != "" || m.Waits != "":
		return "is not ready (" + cmp.Or(m.Trouble, m.Waits) + ")"
	case m.Commit == 0 || m.Engine == "":
		return "has not started"
	case m.Term != c.Term || m.Behind > LagMax || m.Commit+LagMax < Leader(c).GetCommit():
		return "is catching up"
	}
	for _, d := range m.Daemons {
		if d.Trouble != "" {
			return "is not ready (" + d.Name + ": " + d.Trouble + ")"
		}
	}
	return ""
}

// MemberFinding returns a finding that makes a member unreliable although its daemons work, or nil.
func MemberFinding(c *gatewaypb.Cluster, m *gatewaypb.Member) *gatewaypb.Finding {
	return cmp.Or(findAbout(c, Wiring, m), findAbout(c, LogShort, m))
}

func findAbout(c *gatewaypb.Cluster, k Kind, m *gatewaypb.Member) *gatewaypb.Finding {
	for _, f := range c.Findings {
		if k.Is(f) && f.Subject == k.subject(m.Name) {
			return f
		}
	}
	return nil
}

// IsVoter reports whether a member counts towards the quorum.
func IsVoter(m *gatewaypb.Member) bool { return m.Role == "leader" || m.Role == "follower" }

// Leader returns the leader, or nil.
func Leader(c *gatewaypb.Cluster) *gatewaypb.Member {
	for _, m := range c.Members {
		if m.Role == "leader" {
			return m
		}
	}
	return nil
}

func name(m *gatewaypb.Member) string { return cmp.Or(m.Name, m.Id) }
