package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

const (
	// endpointWithin bounds what one endpoint is asked.
	endpointWithin = 3 * time.Second
	// clockDifferenceMax is more than a second, which is as fine as HTTP tells it.
	clockDifferenceMax = 3 * time.Second
)

// remedyNoLeader is the next step if an endpoint reaches no leader, and no other endpoint shows why.
const remedyNoLeader = "other members may be serving: run quartet status with the endpoints of all members, " +
	"start any stopped member with its data, and check the network"

// remedy returns the next step for an endpoint that fails. It names the flags only if the endpoint has given no reason.
func (e *surveyed) remedy() string {
	switch {
	case e.waits:
		return "keep it running; it serves by itself when the named cause is removed"
	case errors.Is(e.err, errNoVerdict):
		return "finish the upgrade; `quartet status` shows each member's release"
	case e.leaderless():
		return remedyNoLeader
	default:
		return diagnosis.EndpointFails.Remedy
	}
}

// checkFrozen returns a failed check for each endpoint if all of them let a request time out, and otherwise nil.
// The survey would wait several times as long for these endpoints.
func (s survey) checkFrozen(ctx context.Context) (all []finding) {
	ctx, cancel := context.WithTimeout(ctx, endpointWithin)
	defer cancel()
	results := make(chan error, len(s))
	for _, e := range s {
		go func() {
			_, err := askWaiting(ctx, e.endpoint, e.config.TLS)
			results <- err
		}()
	}
	for _, e := range s {
		if !errors.Is(<-results, context.DeadlineExceeded) {
			return nil
		}
		all = append(all, finding{Check: e.subject(), Result: fmt.Sprintf("does not respond within %v", endpointWithin)}.or(true, e.remedy()))
	}
	return all
}

// check checks the latency, the version and the clock of an endpoint that has been asked, unless the login has failed.
// It also reports whether the endpoint responds at all.
func (e *surveyed) check(ctx context.Context) ([]finding, bool) {
	answer := finding{Check: e.subject()}
	endpoint := e.endpoint
	if e.learner {
		answer.Result = "is a learner, which accepts no login"
		return []finding{answer}, true
	}
	if !e.connected() {
		answer.Result = e.err.Error()
		return []finding{answer.or(true, e.remedy())}, false
	}
	ctx, cancel := context.WithTimeout(ctx, endpointWithin)
	defer cancel()
	apart, unreached := clockDifference(ctx, endpoint, e.config.TLS)
	if refused := new(net.OpError); errors.As(unreached, &refused) {
		cancel() // gRPC would try until time is up, and not say why
	}
	begin := time.Now()
	status, err := e.client.Status(ctx, endpoint)
	if err != nil {
		answer.Result = cmp.Or(unreached, err).Error()
		return []finding{answer.or(true, e.remedy())}, unreached == nil
	}
	answer.Result = fmt.Sprintf("responds in %v", time.Since(begin).Round(10*time.Microsecond))
	all := []finding{
		answer.or(status.Leader == 0, "its member knows no leader; check the network to the other members, and start any that are stopped"),
		finding{Check: "version of " + endpoint, Result: status.Version}.
			or(status.Version != etcdVersion, "this program implements etcd "+etcdVersion+"; upgrade the members until all versions match"),
	}
	if unreached == nil {
		all = append(all, judgeClock("clock of "+endpoint, apart))
	}
	return all, true
}

func judgeClock(check string, apart time.Duration) finding {
	result := "offset below 1s"
	if apart.Abs() >= time.Second {
		result = fmt.Sprintf("offset of %v", apart.Abs().Round(time.Second))
	}
	return finding{Check: check, Result: result}.
		or(apart.Abs() > clockDifferenceMax, "run an NTP client on both machines; the validity of certificates and JWTs depends on the clocks")
}

// clockDifference returns how far the clock of an endpoint is ahead of the local one. It uses the date of an HTTP
// response, and so is accurate to half a second.
func clockDifference(ctx context.Context, endpoint string, secure *tls.Config) (time.Duration, error) {
	begin := time.Now()
	resp, err := getFromEndpoint(ctx, endpoint, "/version", secure)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	there, err := http.ParseTime(resp.Header.Get("Date"))
	here := begin.Add(time.Since(begin) / 2)
	return there.Add(time.Second / 2).Sub(here), err
}

// judgeCluster returns the verdict and the findings of the cluster, and then checks its size, releases and placement.
func judgeCluster(c *gatewaypb.Cluster) (all []finding) {
	all = append(all, finding{Check: "verdict", Wrong: c.Verdict.Problem != "", Result: verdictLine(c)})
	for _, f := range c.Findings {
		wrong := diagnosis.Impairs(f)
		all = append(all, finding{Check: f.Subject, Wrong: wrong, Warning: !wrong && f.Severity != diagnosis.Info, Result: f.Detail, Remedy: f.Remedy})
	}
	voters, hosts := 0, map[string][]string{}
	for _, m := range c.Members {
		name := cmp.Or(m.Name, m.Id)
		if m.Role != diagnosis.RoleJoining && diagnosis.MemberProblem(c, m) == "" {
			all = append(all, finding{Check: "member " + name, Result: fmt.Sprintf("%s, %d entries behind", m.Role, m.Behind)})
		}
		if diagnosis.IsVoter(m) {
			voters++
			if m.Trouble == "" && !slices.ContainsFunc(c.Gateways, func(g *gatewaypb.Gateway) bool { return g.Member == name }) {
				all = append(all, finding{Check: "gateway of " + name, Result: "no gateway is bound to this member, so `etcdctl endpoint --cluster` omits it"})
			}
		}
		if u, err := url.Parse(strings.Join(m.PeerUrls[:min(1, len(m.PeerUrls))], "")); err == nil {
			hosts[u.Hostname()] = append(hosts[u.Hostname()], name)
		}
	}
	all = append(all, judgeReleases(c.Members))
	size := finding{Check: "size", Result: fmt.Sprintf("%d voters, of which %d may fail", voters, (voters-1)/2)}
	if voters%2 == 0 {
		size.Warning = true
		size.Remedy = "add a voter; an even number tolerates no more failures than the next smaller one"
	}
	all = append(all, size)
	for host, names := range hosts {
		if ip := net.ParseIP(host); len(names) > 1 && host != "localhost" && (ip == nil || !ip.IsLoopback()) {
			all = append(all, finding{Check: "placement", Wrong: true, Result: strings.Join(names, " and ") + " are on " + host, Remedy: "run each member on a separate machine; members on one machine fail together"})
		}
	}
	return all
}

func judgeReleases(members []*gatewaypb.Member) finding {
	var releases []string
	for _, m := range members {
		if m.Release != "" && !slices.Contains(releases, m.Release) {
			releases = append(releases, m.Release)
		}
	}
	return finding{Check: "releases", Result: strings.Join(releases, " and ")}.
		or(len(releases) > 1, "finish the upgrade one member at a time; `quartet status` shows each member's release")
}
