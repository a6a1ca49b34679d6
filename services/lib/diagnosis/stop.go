package diagnosis

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// ErrNever marks a refusal that waiting does not change.
var ErrNever = errors.New("waiting does not help")

// Stop is a request to stop members.
type Stop struct {
	// Members has names or IDs.
	Members []string
	// Strict requires all other voters to be healthy, instead of a quorum.
	Strict bool
}

// Check returns nil if the cluster keeps a healthy quorum without the members, and otherwise the reason.
//
// A voter counts only if its store has applied all that was committed in the overview before, which may be c itself.
// A limit on the lag would not do, because a few large entries can take minutes.
func (s Stop) Check(c, before *gatewaypb.Cluster) error {
	err := CheckView(c)
	if err != nil {
		return err
	}
	var stopping []*gatewaypb.Member
	for _, given := range s.Members {
		named := slices.DeleteFunc(slices.Clone(c.Members), func(m *gatewaypb.Member) bool { return name(m) != given && m.Id != given })
		if len(named) == 0 {
			return fmt.Errorf("%q is not a member, so %w; `quartet member list` shows the names and IDs", given, ErrNever)
		}
		stopping = append(stopping, named...)
	}
	t := count(c, stopping, Leader(before).GetCommit(), slices.Contains(stopping, Leader(c)))
	switch {
	case t.healthy+len(t.problems) < t.quorum && !slices.ContainsFunc(c.Members, func(m *gatewaypb.Member) bool { return m.Role == RoleJoining }):
		return fmt.Errorf("the quorum is %d of %s, so any such stop interrupts the service, and %w", t.quorum, english.Plural(t.voters, "voter", ""), ErrNever)
	case t.healthy < t.quorum:
		summary := fmt.Sprintf("%s would remain, and the quorum is %d", english.Plural(t.healthy, "healthy voter", ""), t.quorum)
		return errors.New(strings.Join(append([]string{summary}, t.problems...), "; "))
	case s.Strict && len(t.problems) > 0:
		return errors.New(strings.Join(t.problems, "; "))
	default:
		return nil
	}
}

// RestartOrder returns the names of all members. Unhealthy members come first, because the quorum may need the healthy
// ones, then learners, and then followers. The leader is last, so the restarts cause only one election.
func RestartOrder(c *gatewaypb.Cluster) (names []string) {
	rank := func(m *gatewaypb.Member) int {
		if unfit(c, m, 0, false) != "" {
			return -1
		}
		return slices.Index([]string{RoleLearner, RoleJoining, RoleFollower, RoleLeader}, m.Role)
	}
	for _, m := range slices.SortedFunc(slices.Values(c.Members), func(a, b *gatewaypb.Member) int {
		return cmp.Or(rank(a)-rank(b), cmp.Compare(name(a), name(b)))
	}) {
		names = append(names, name(m))
	}
	return names
}

// CheckView returns an error unless a quorum has confirmed the overview, and no other cluster competes with it. Other
// pages do not count, because their remedy can be a restart.
func CheckView(c *gatewaypb.Cluster) error {
	for _, f := range c.Findings {
		if (List{f}).Has(NoQuorum, NoLeader, NoStore, ReadsFail, OtherHistory, OtherLeader, OtherCluster, TwoQuorums) {
			return errors.New(describe(f))
		}
	}
	if Leader(c) == nil {
		return errors.New("the endpoint reaches no leader")
	}
	return nil
}

// tally describes the voters. healthy and problems cover those that keep running.
type tally struct {
	voters, quorum, healthy int
	problems                []string
}

// count examines the voters for a stop of some members.
func count(c *gatewaypb.Cluster, stopping []*gatewaypb.Member, committed uint64, election bool) (t tally) {
	for _, m := range c.Members {
		if !IsVoter(m) {
			continue
		}
		t.voters++
		problem := unfit(c, m, committed, election)
		switch {
		case slices.Contains(stopping, m):
		case problem == "":
			t.healthy++
		default:
			t.problems = append(t.problems, problem)
		}
	}
	t.quorum = t.voters/2 + 1
	return t
}

// unfit returns why the quorum cannot rely on a member, or "". The member's store must have applied the index committed.
// The links between followers matter only for an election.
func unfit(c *gatewaypb.Cluster, m *gatewaypb.Member, committed uint64, election bool) string {
	problem := MemberProblem(c, m)
	f := memberFinding(c, m)
	if f == nil && election {
		f = findAbout(c, Network, m)
	}
	switch {
	case problem != "":
		return "member " + name(m) + " " + problem
	case f != nil:
		return describe(f)
	case m.Applied < committed:
		return "member " + name(m) + " is catching up"
	default:
		return ""
	}
}

// redundancy says how many voters may fail, including the leader.
func redundancy(c *gatewaypb.Cluster) string {
	t := count(c, nil, 0, true)
	spare := t.healthy - t.quorum
	if spare > 0 {
		return fmt.Sprintf("The cluster has a quorum, and tolerates the failure of %s.", english.Plural(spare, "member", ""))
	}
	return fmt.Sprintf("With %d of %s healthy, the next failure of a member can stop all writes.", t.healthy, english.Plural(t.voters, "voter", ""))
}
