package overview

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
	"github.com/quartet-kv/quartet/services/lib/keytext"
)

// findings is the list from which the status, the doctor, the console and the alerts derive.
type findings struct{ diagnosis.List }

// addOutages reports the failed processes that belong to no member.
func (all *findings) addOutages(c *gatewaypb.Cluster) {
	for _, o := range c.Outages {
		kind := diagnosis.GatewayGone
		switch {
		case o.Process == "leased":
			kind = diagnosis.NoLessor
		case o.Process == "nats":
			kind = diagnosis.NATSDown
		case slices.ContainsFunc(c.Gateways, func(g *gatewaypb.Gateway) bool { return g.Name == o.Name }):
			kind = diagnosis.GatewayDown
		}
		all.Add(kind, o.Name, o.Detail)
	}
}

// addAlarm reports an alarm by its text.
func (all *findings) addAlarm(noSpace bool, text string) {
	kind := diagnosis.Corrupt
	if noSpace {
		kind = diagnosis.NoSpace
	}
	all.Add(kind, "", text)
}

// addSettings reports the risks in the configuration of the members, and the gateways that differ from the others.
func (all *findings) addSettings(c *gatewaypb.Cluster) {
	for _, m := range c.Members {
		all.Add(diagnosis.RiskySetting, cmp.Or(m.Name, m.Id), m.Warning)
	}
	for _, g := range c.Gateways {
		for _, d := range g.Differences {
			all.Add(diagnosis.SettingsDiffer, g.Name, d)
		}
		for _, w := range g.Weaknesses {
			all.Add(diagnosis.WeakerGuard, g.Name, w)
		}
	}
}

// addMember reports the trouble of a member, which has the given kind, or else what the leader says about the member.
func (all *findings) addMember(m *gatewaypb.Member, trouble diagnosis.Kind) {
	name := cmp.Or(m.Name, m.Id)
	switch {
	case m.Trouble != "":
		all.Add(trouble, name, m.Trouble)
	case m.Role == diagnosis.RoleJoining:
		all.Add(diagnosis.Joining, name, "does not vote yet: "+cmp.Or(m.Waits, "its promotion is pending"))
	case m.Role != diagnosis.RoleLearner:
		all.Add(diagnosis.Network, name, m.Waits)
	}
}

// addFailedReads names the cause of a failed linearizable read. /health shows the detail to anybody.
func (all *findings) addFailedReads(c *gatewaypb.Cluster, daemons []answers) {
	const effect = ", so its writes and linearizable reads fail"
	leads := func(m *gatewaypb.Member) bool { return m.Role == diagnosis.RoleLeader && m.RaftRunning }
	switch {
	case !slices.ContainsFunc(c.Members, (*gatewaypb.Member).GetRaftRunning):
		all.Add(diagnosis.NoQuorum, "", "this gateway reaches no consensusd with a Raft log"+effect)
	case !reachesMajority(c):
		all.Add(diagnosis.NoQuorum.With(c.Advice), "", "this gateway reaches no quorum of the voters"+effect)
	case !slices.ContainsFunc(c.Members, leads):
		all.Add(diagnosis.NoLeader, "", "this gateway reaches no leader"+effect)
	case !slices.ContainsFunc(daemons, func(a answers) bool { return serves(a.kept) }):
		all.Add(diagnosis.NoStore, "", "this gateway reaches no store that serves"+effect)
	default:
		all.Add(diagnosis.ReadsFail, "", fmt.Sprintf("the leader has not confirmed a read, or no store has caught up with it, within %v", askMax))
	}
}

// reachesMajority reports whether the consensusd of most voters has responded.
func reachesMajority(c *gatewaypb.Cluster) bool {
	var voters, running int
	for _, m := range c.Members {
		if !diagnosis.IsVoter(m) {
			continue
		}
		voters++
		if m.RaftRunning {
			running++
		}
	}
	return running > voters/2
}

// addOtherLeaders reports the leaders of other histories that are not listed as members. A separate gateway that has
// moved to a recovered member knows the old majority only from its seeds.
func (all *findings) addOtherLeaders(view cluster.View, addresses []string) {
	for _, addr := range addresses {
		if !slices.ContainsFunc(view.Members, func(m cluster.Member) bool { return m.ConsensusAddress == addr }) {
			all.Add(diagnosis.OtherLeader, keytext.HidePassword(addr), "leads a different history of this cluster")
		}
	}
}

// addLinks reports the running followers that a follower cannot reach. The leader reports its own links.
func (all *findings) addLinks(c *gatewaypb.Cluster, from *gatewaypb.Member, a answers) {
	for _, to := range c.Members {
		unreached := slices.ContainsFunc(a.ordered.GetUnreached(), func(id uint64) bool { return hex(id) == to.Id })
		if unreached && to.RaftRunning && from.Role == diagnosis.RoleFollower && to.Role == diagnosis.RoleFollower {
			all.Add(diagnosis.Network, to.Name, from.Name+" cannot reach it, so an election may fail")
		}
	}
}

// addSpace reports the writes that a member has stopped, or will stop for lack of space.
func (all *findings) addSpace(m *gatewaypb.Member, a answers) {
	all.Add(diagnosis.WritesStalled, "", a.ordered.GetWriteStall())
	all.Add(diagnosis.LogShort, m.Name, a.ordered.GetLogShortage())
	if a.kept.GetDiskLow() {
		all.Add(diagnosis.DiskLow, m.Name, "is nearly full, and all writes stop at --disk-reserve-bytes")
	}
	quota := a.kept.GetQuotaBytes()
	if quota > 0 && m.DataBytes > quota-quota/10 {
		all.Add(diagnosis.QuotaLow, m.Name, fmt.Sprintf("%d%% is in use", m.DataBytes*100/quota))
	}
}
