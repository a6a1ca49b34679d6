package overview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/keytext"
)

// severities has the values of Finding.Severity, the worst first.
var severities = []string{"page", "ticket", "warning", "info"}

// findings is the list from which the status, the doctor, the console and the alerts derive.
type findings []*gatewaypb.Finding

// add appends a finding, unless its detail is empty.
func (all *findings) add(severity, kind, subject, detail, remedy string) {
	if detail != "" {
		*all = append(*all, &gatewaypb.Finding{Severity: severity, Kind: kind, Subject: oneLine(subject), Detail: oneLine(detail), Remedy: remedy})
	}
}

// sorted puts the worst findings first.
func (all findings) sorted() findings {
	slices.SortStableFunc(all, func(a, b *gatewaypb.Finding) int {
		return slices.Index(severities, a.Severity) - slices.Index(severities, b.Severity)
	})
	return all
}

// orCompact ends a remedy for a lack of space. It comes last, because a compaction discards old revisions.
const orCompact = "; or, if `quartet usage` shows history that no client needs, compact it"

var outageRemedies = map[string]string{
	"gatewayd": "restart the gateway, or check its network; a gateway that is permanently gone is forgotten after 10 minutes",
	"leased":   "start a leased process; if one runs, check its log, and that the gateways and the other lessors reach it at the member's lease address",
	"nats":     "restart NATS, or check its permissions, the network and each --nats; until then, the gateways read the change feed from the stores",
}

// Judge returns the findings that follow from the other fields of a summary.
func Judge(c *gatewaypb.Cluster) []*gatewaypb.Finding {
	var all findings
	for _, alarm := range c.Alarms {
		remedy := "keep the member's data directory; `quartet status` shows the repair, or what it waits for"
		if strings.HasPrefix(alarm, "NOSPACE") {
			remedy = "raise the quota or free disk space, whichever is exhausted" + orCompact + "; the alarm then clears by itself"
		}
		all.add("page", "alarm", "alarm", alarm, remedy)
	}
	for _, o := range c.Outages {
		severity := "ticket"
		if o.Process == "leased" {
			severity = "page"
		}
		all.add(severity, "outage", o.Process+" "+o.Name, o.Detail, outageRemedies[o.Process])
	}
	for _, m := range c.Members {
		all.addMember(m)
	}
	for _, g := range c.Gateways {
		for _, d := range g.Differences {
			all.add("ticket", "settings", "settings of "+g.Name, d, "give the gateway and all members the same setting")
		}
		for _, w := range g.Weaknesses {
			all.add("warning", "guards", "guards of "+g.Name, w, "use the stricter setting, unless the difference is intended")
		}
	}
	return all.sorted()
}

// addMember reports the trouble of a member, or else what the leader says about it, and its warning.
func (all *findings) addMember(m *gatewaypb.Member) {
	name := cmp.Or(m.Name, m.Id)
	switch {
	case m.Trouble == otherHistory:
		all.add("page", "history", "member "+name, m.Trouble, m.Remedy)
	case m.Trouble != "":
		all.add("ticket", "member", "member "+name, m.Trouble, cmp.Or(m.Remedy, "read the member's log, and start any stopped daemon with its data"))
	case m.Role == "joining":
		all.add("ticket", "joining", "member "+name, "does not vote yet: "+cmp.Or(m.Waits, "its promotion is pending"), "start the member unless it runs, and let it catch up; remove it only if it was added by mistake")
	case m.Role != "learner":
		all.add("ticket", "network", "network to "+name, m.Waits, "allow connections between the members' peer URLs in both directions")
	}
	all.add("warning", "configuration", "configuration of "+name, m.Warning, "")
}

// addFailedReads names the cause of a failed linearizable read. /health shows the detail to anybody.
func (all *findings) addFailedReads(c *gatewaypb.Cluster, daemons []answers) {
	const effect = ", so its writes and linearizable reads fail"
	leads := func(m *gatewaypb.Member) bool { return m.Role == "leader" && m.RaftRunning }
	switch {
	case !slices.ContainsFunc(c.Members, (*gatewaypb.Member).GetRaftRunning):
		all.add("page", "quorum", "quorum", "this gateway reaches no consensusd with a Raft log"+effect, "start the members, or check the gateway's network")
	case c.Advice != "":
		all.add("page", "quorum", "quorum", "this gateway reaches no quorum of the voters"+effect, c.Advice)
	case !slices.ContainsFunc(c.Members, leads):
		all.add("page", "leader", "leader", "this gateway reaches no leader"+effect, "check the network between the members, and the disks of their Raft logs")
	case !slices.ContainsFunc(daemons, func(a answers) bool { return serves(a.kept) }):
		all.add("page", "stores", "stores", "this gateway reaches no store that serves"+effect, "follow the findings about the members, and check the gateway's network")
	default:
		all.add("page", "reads", "reads", fmt.Sprintf("the leader has not confirmed a read, or no store has caught up with it, within %v", askMax),
			"check the disks and the load of the members, and the network between the daemons")
	}
}

// addOtherLeaders reports the leaders of other histories that are not listed as members. A separate gateway that has
// moved to a recovered member knows the old majority only from its seeds.
func (all *findings) addOtherLeaders(view cluster.View, addresses []string) {
	for _, addr := range addresses {
		if !slices.ContainsFunc(view.Members, func(m cluster.Member) bool { return m.ConsensusAddress == addr }) {
			all.add("page", "history", "consensusd at "+keytext.HidePassword(addr), "leads a different history of this cluster", remedyHistory)
		}
	}
}

// addLinks reports the running followers that a follower cannot reach. The leader reports its own links.
func (all *findings) addLinks(c *gatewaypb.Cluster, from *gatewaypb.Member, a answers) {
	for _, to := range c.Members {
		unreached := slices.ContainsFunc(a.ordered.GetUnreached(), func(id uint64) bool { return hex(id) == to.Id })
		if unreached && to.RaftRunning && from.Role == "follower" && to.Role == "follower" {
			all.add("ticket", "network", "network to "+to.Name, from.Name+" cannot reach it, so an election may fail", "allow connections between all peer URLs")
		}
	}
}

// addSpace reports the writes that a member has stopped, or will stop for lack of space.
func (all *findings) addSpace(m *gatewaypb.Member, a answers) {
	const remedy = "check the disks of the Raft logs and their free space, and that each member's store follows its log"
	all.add("page", "writes", "writes", a.ordered.GetWriteStall(), remedy)
	all.add("ticket", "log", "Raft log of "+m.Name, a.ordered.GetLogShortage(), remedy)
	if a.kept.GetDiskLow() {
		all.add("ticket", "disk", "disk of "+m.Name, "is nearly full, and all writes stop at --disk-reserve-bytes", "enlarge the store's disk, or move other files off it"+orCompact)
	}
	quota := a.kept.GetQuotaBytes()
	if quota > 0 && m.DataBytes > quota-quota/10 {
		all.add("ticket", "quota", "quota of "+m.Name, fmt.Sprintf("%d%% is in use", m.DataBytes*100/quota), "raise --quota-backend-bytes"+orCompact)
	}
}
