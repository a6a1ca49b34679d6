package main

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
		return []finding{answer.or(true, "start it, open the way to it, or give --endpoints, --cacert, --cert and --key that fit")}, false
	}
	answer.Result = fmt.Sprintf("answers in %v", time.Since(begin).Round(10*time.Microsecond))
	all := []finding{
		answer.or(status.Leader == 0, "it knows no leader: a majority of the members must run and reach each other"),
		finding{Check: "version of " + endpoint, Result: status.Version}.
			or(status.Version != etcdVersion, "this program speaks "+etcdVersion+": upgrade one after another until all are the same"),
	}
	if unreached == nil {
		all = append(all, judgeClock("clock of "+endpoint, apart))
	}
	return all, true
}

func judgeClock(check string, apart time.Duration) finding {
	result := "less than a second apart"
	if apart.Abs() >= time.Second {
		result = fmt.Sprintf("%v apart", apart.Abs().Round(time.Second))
	}
	return finding{Check: check, Result: result}.
		or(apart.Abs() > clockDifferenceMax, "run an NTP client on both machines: certificates and tokens count on clocks")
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
		all = append(all, f.or(m.Trouble != "", "see its log and `quartet status`, and start what has ended; if its log is lost, quartet member replace"))
		if m.Role != "learner" && m.Role != "joining" {
			voters++
			if m.Trouble == "" && !slices.ContainsFunc(c.Gateways, func(g *gatewaypb.Gateway) bool { return g.Member == name }) {
				all = append(all, finding{Check: "gateway of " + name, Result: "none speaks for it", Remedy: "start one more gateway, or `etcdctl endpoint --cluster` leaves this member out"})
			}
			if m.Trouble == "" && m.Waits != "" {
				all = append(all, finding{Check: "network to " + name, Wrong: true, Result: m.Waits, Remedy: "open the way between the members' peer URLs, in both directions"})
			}
		}
		if u, err := url.Parse(strings.Join(m.PeerUrls[:min(1, len(m.PeerUrls))], "")); err == nil {
			hosts[u.Hostname()] = append(hosts[u.Hostname()], name)
		}
	}
	all = append(all, judgeReleases(c.Members))
	for _, alarm := range c.Alarms {
		all = append(all, finding{Check: "alarm", Wrong: true, Result: alarm, Remedy: "for NOSPACE compact, or raise the quota or the disk: it ends by itself; for CORRUPT keep the member's data directory, and replace the member if another store is healthy; if the member is gone, run etcdctl alarm disarm"})
	}
	size := finding{Check: "size", Result: fmt.Sprintf("%d voters: %d may be lost", voters, (voters-1)/2)}
	if voters%2 == 0 {
		size.Remedy = "one more voter survives more, one less as much"
	}
	all = append(all, size)
	for host, names := range hosts {
		if ip := net.ParseIP(host); len(names) > 1 && host != "localhost" && (ip == nil || !ip.IsLoopback()) {
			all = append(all, finding{Check: "placement", Wrong: true, Result: strings.Join(names, " and ") + " are on " + host, Remedy: "move all but one to other machines: they fail together"})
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
		or(len(releases) > 1, "finish the upgrade, one member after another; quartet status shows which are left")
}
