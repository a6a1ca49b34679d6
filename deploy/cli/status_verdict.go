package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// healthyLagMax is the number of entries by which the log or the store of a healthy member may trail. Under load, no
// member is exactly current. The leader allows a learner the same lag when it promotes the learner.
const healthyLagMax = 1000

// verdict is the first line of the status, and the condition of --wait.
type verdict struct {
	line    string
	problem string // the worst reason why the cluster is not healthy, or ""
}

// judgeHealth returns the verdict on an overview whose findings are sorted by severity. The cluster is healthy if it
// has no finding that impairs it, and has settled.
func judgeHealth(c *gatewaypb.Cluster) verdict {
	findings := slices.DeleteFunc(slices.Clone(gatewayd.Findings(c)), func(f *gatewaypb.Finding) bool { return f.Severity == "info" })
	attention := english.Plural(len(findings), "finding needs", "findings need") + " attention"
	worst := slices.IndexFunc(findings, func(f *gatewaypb.Finding) bool { return impairs(c, f) })
	if worst >= 0 {
		f := findings[worst]
		line := "Degraded: the cluster serves, but " + attention
		if f.Severity == "page" {
			line = "Failing: " + attention
		}
		return verdict{line, f.Subject + ": " + f.Detail}
	}
	pending := unsettled(c)
	if pending != "" {
		return verdict{"Degraded: " + pending, pending}
	}
	line := fmt.Sprintf("Healthy: %s, %s", english.Plural(len(c.Members), "member", ""), english.Plural(len(c.Gateways), "gateway", ""))
	if len(findings) > 0 {
		line += "; " + attention
	}
	return verdict{line: line}
}

// impairs reports whether a finding counts against the verdict. Every page and ticket does, with two exceptions.
// The backup is not part of the cluster. A gateway whose registration has expired has left the cluster, although its
// outage is listed for 10 minutes: a gateway that was killed and replaced looks the same as one that has crashed.
func impairs(c *gatewaypb.Cluster, f *gatewaypb.Finding) bool {
	name, isGateway := strings.CutPrefix(f.Subject, "gatewayd ")
	if f.Kind == "outage" && isGateway {
		return slices.ContainsFunc(c.Gateways, func(g *gatewaypb.Gateway) bool { return g.Name == name })
	}
	return f.Severity == "page" || (f.Severity == "ticket" && f.Kind != "backup")
}

// unsettled returns what a cluster still lacks after a start or an election, or "". These states are normally too
// brief for a finding.
func unsettled(c *gatewaypb.Cluster) string {
	leader := slices.IndexFunc(c.Members, func(m *gatewaypb.Member) bool { return m.Role == "leader" })
	if leader < 0 {
		return "no leader is elected"
	}
	for _, m := range c.Members {
		name := "member " + cmp.Or(m.Name, m.Id)
		switch {
		case m.Waits != "": // a learner, whose row has the reason; a voter would have a finding
			return name + " is not ready"
		case m.Commit == 0 || m.Engine == "":
			return name + " has not started"
		case m.Term != c.Term || m.Behind > healthyLagMax || m.Commit+healthyLagMax < c.Members[leader].Commit:
			return name + " is catching up"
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
