package diagnosis

import (
	"cmp"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// The roles of a member in an overview. A joining member was added as a voter, and is a Raft learner until it has caught up.
const (
	RoleLeader   = "leader"
	RoleFollower = "follower"
	RoleLearner  = "learner"
	RoleJoining  = "joining"
)

// The states of a member that reports no trouble, but is not current.
const (
	notStarted = "not started"
	catchingUp = "catching up"
)

// MemberState is what the status and the console show about a member.
type MemberState struct {
	// Text is the column STATE of the status.
	Text string
	// Healthy is true if the member serves, has caught up, and has no finding that makes it unreliable.
	Healthy bool
	// Down is true if the member takes no part in Raft. "down" is then shown in place of its role.
	Down bool
}

// StateOf returns the state of a member of c. The verdict names a member only if that member is not healthy here.
func StateOf(c *gatewaypb.Cluster, m *gatewaypb.Member) MemberState {
	s := MemberState{
		Text: obstacle(c, m),
		Down: m.Trouble != "" && !m.RaftRunning && m.Role != RoleJoining,
	}
	switch {
	case s.Text != "":
	case memberFinding(c, m) != nil:
		s.Text = "degraded; see the findings"
	case IsVoter(m):
		s.Text = "healthy"
		s.Healthy = true
	default:
		s.Text = "ready to be promoted"
		s.Healthy = true
	}
	return s
}

// MemberProblem returns why a member does not serve or has not caught up, or "". The text continues the member's name.
func MemberProblem(c *gatewaypb.Cluster, m *gatewaypb.Member) string {
	switch state := obstacle(c, m); state {
	case "":
		return ""
	case notStarted:
		return "has " + state
	case catchingUp:
		return "is " + state
	default:
		return "is not ready (" + state + ")"
	}
}

// obstacle returns the state of a member that does not serve, has not caught up, or would not form a quorum with this
// release. It returns "" for any other member.
func obstacle(c *gatewaypb.Cluster, m *gatewaypb.Member) string {
	switch {
	case m.Trouble != "" || m.Waits != "":
		return cmp.Or(m.Trouble, m.Waits)
	case version.ReleaseTooOld(m.Release):
		return "its release is too old; upgrade it first"
	case m.Commit == 0 || m.Engine == "":
		return notStarted
	case m.Term != c.Term || m.Behind > LagMax || m.Commit+LagMax < Leader(c).GetCommit():
		return catchingUp
	}
	for _, d := range m.Daemons {
		if d.Trouble != "" {
			return d.Name + ": " + d.Trouble
		}
	}
	return ""
}

// memberFinding returns a finding that makes a member unreliable although its daemons work, or nil.
func memberFinding(c *gatewaypb.Cluster, m *gatewaypb.Member) *gatewaypb.Finding {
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
func IsVoter(m *gatewaypb.Member) bool { return m.Role == RoleLeader || m.Role == RoleFollower }

// Leader returns the leader, or nil.
func Leader(c *gatewaypb.Cluster) *gatewaypb.Member {
	for _, m := range c.Members {
		if m.Role == RoleLeader {
			return m
		}
	}
	return nil
}

func name(m *gatewaypb.Member) string { return cmp.Or(m.Name, m.Id) }
