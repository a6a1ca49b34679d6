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

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

const (
	// endpointWithin bounds what one endpoint is asked.
	endpointWithin = 3 * time.Second
	// clockDifferenceMax is more than a second, which is as fine as HTTP tells it.
	clockDifferenceMax = 3 * time.Second
)

// answering is the first endpoint that answers.
func answering(ctx context.Context, client *clientv3.Client) (string, error) {
	var failed error
	for _, endpoint := range client.Endpoints() {
		asked, cancel := context.WithTimeout(ctx, endpointWithin)
		_, err := client.Status(asked, endpoint)
		cancel()
		if err == nil {
			return endpoint, nil
		}
		failed = errors.Join(failed, fmt.Errorf("%s: %w", endpoint, withRemedy(err)))
	}
	return "", failed
}

// endpoints are asked one by one.
type endpoints struct {
	*clientv3.Client
	tls *tls.Config
}

// check asks each, and tells whether any answers.
func (e endpoints) check(ctx context.Context) (all []finding, answers bool) {
	for _, endpoint := range e.Endpoints() {
		f, ok := e.checkOne(ctx, endpoint)
		all, answers = append(all, f...), answers || ok
	}
	return all, answers
}

func (e endpoints) checkOne(ctx context.Context, endpoint string) ([]finding, bool) {
	ctx, cancel := context.WithTimeout(ctx, endpointWithin)
	defer cancel()
	answer := finding{Check: "endpoint " + endpoint}
	apart, unreached := e.clockDifference(ctx, endpoint)
	if refused := new(net.OpError); errors.As(unreached, &refused) {
		cancel() // gRPC would try until time is up, and not say why
	}
	begin := time.Now()
	status, err := e.Status(ctx, endpoint)
	if err != nil {
		answer.Result = cmp.Or(unreached, err).Error()
		return []finding{answer.or(true, "check that the gateway is running and reachable, and check --endpoints, --cacert, --cert and --key")}, false
	}
	answer.Result = fmt.Sprintf("responds in %v", time.Since(begin).Round(10*time.Microsecond))
	all := []finding{
		answer.or(status.Leader == 0, "the endpoint has no leader; a quorum of the members must be running and able to reach each other"),
		finding{Check: "version of " + endpoint, Result: status.Version}.
			or(status.Version != etcdVersion, "this program implements etcd "+etcdVersion+"; upgrade the members one at a time until all versions match"),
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

// clockDifference is how much later it is there than here, by the date of an
// answer over HTTP, to half a second.
func (e endpoints) clockDifference(ctx context.Context, endpoint string) (time.Duration, error) {
	if !strings.Contains(endpoint, "://") {
		endpoint = map[bool]string{false: "http://", true: "https://"}[e.tls != nil] + endpoint
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, endpoint+"/version", nil)
	if err != nil {
		return 0, err
	}
	transport := &http.Transport{TLSClientConfig: e.tls.Clone()}
	defer transport.CloseIdleConnections()
	begin := time.Now()
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	there, err := http.ParseTime(resp.Header.Get("Date"))
	here := begin.Add(time.Since(begin) / 2)
	return there.Add(time.Second / 2).Sub(here), err
}

// judgeCluster looks at how members are, and at how they are placed.
func judgeCluster(c *gatewaypb.Cluster) (all []finding) {
	voters, hosts := 0, map[string][]string{}
	for _, m := range c.Members {
		name := cmp.Or(m.Name, m.Id)
		f := finding{Check: "member " + name, Result: fmt.Sprintf("%s, %d entries behind", m.Role, m.Behind)}
		if m.Trouble != "" {
			f.Result = m.Trouble
		}
		all = append(all, f.or(m.Trouble != "", "check the member's log output and restart any stopped daemon; if its Raft log is lost, run `quartet member replace`"))
		if m.Role != "learner" && m.Role != "joining" {
			voters++
			if m.Trouble == "" && !slices.ContainsFunc(c.Gateways, func(g *gatewaypb.Gateway) bool { return g.Member == name }) {
				all = append(all, finding{Check: "gateway of " + name, Result: "no gateway is bound to this member", Remedy: "start another gateway; until then, `etcdctl endpoint --cluster` omits this member"})
			}
			if m.Trouble == "" && m.Waits != "" {
				all = append(all, finding{Check: "network to " + name, Wrong: true, Result: m.Waits, Remedy: "allow connections between the members' peer URLs in both directions; " +
					"if the member has a different history, keep its directory, and restore it like the others or replace it"})
			}
		}
		if u, err := url.Parse(strings.Join(m.PeerUrls[:min(1, len(m.PeerUrls))], "")); err == nil {
			hosts[u.Hostname()] = append(hosts[u.Hostname()], name)
		}
	}
	all = append(all, judgeGateways(c)...)
	all = append(all, judgeReleases(c.Members))
	for _, alarm := range c.Alarms {
		all = append(all, finding{Check: "alarm", Wrong: true, Result: alarm, Remedy: "NOSPACE: compact the history, raise the quota or free disk space, and the alarm clears automatically. " +
			"CORRUPT: keep the member's data directory; `quartet status` shows the repair, or what it waits for"})
	}
	size := finding{Check: "size", Result: fmt.Sprintf("%d voters, of which %d may fail", voters, (voters-1)/2)}
	if voters%2 == 0 {
		size.Remedy = "use an odd number of voters; an even number tolerates no more failures than the next smaller one"
	}
	all = append(all, size)
	for host, names := range hosts {
		if ip := net.ParseIP(host); len(names) > 1 && host != "localhost" && (ip == nil || !ip.IsLoopback()) {
			all = append(all, finding{Check: "placement", Wrong: true, Result: strings.Join(names, " and ") + " are on " + host, Remedy: "run each member on a separate machine; members on one machine fail together"})
		}
	}
	return all
}

// judgeGateways reports the outages of gateways, NATS and the lessors, and each gateway's differing settings and weaker guards.
func judgeGateways(c *gatewaypb.Cluster) (all []finding) {
	remedies := map[string]string{
		"gatewayd": "restart the gateway, or check its network; a gateway that is permanently gone is forgotten after 10 minutes",
		"leased":   "start a leased process; if it exits, its log names the cause",
		"nats":     "restart NATS, or check its permissions, the network and each --nats; until then, the gateways read the change feed from the stores",
	}
	for _, o := range c.Outages {
		all = append(all, finding{Check: o.Process + " " + o.Name, Wrong: true, Result: o.Detail, Remedy: remedies[o.Process]})
	}
	for _, g := range c.Gateways {
		for _, d := range g.Differences {
			all = append(all, finding{Check: "settings of " + g.Name, Wrong: true, Result: d, Remedy: "give the gateway and all members the same setting"})
		}
		for _, w := range g.Weaknesses {
			all = append(all, finding{Check: "guards of " + g.Name, Warning: true, Result: w, Remedy: "use the stricter setting, unless the difference is intended"})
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
