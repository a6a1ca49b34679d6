package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/migrate"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

const (
	// stragglerWait is how long the other endpoints may take after one that serves has responded.
	stragglerWait = 5 * time.Second
	// explainAfter is when /health of a slow endpoint is read, so that its reason is there if the endpoint times out.
	explainAfter = time.Second
)

var errStraggler = fmt.Errorf("has returned no status, %v after another endpoint did", stragglerWait)

// survey asks every given endpoint for its overview. One gateway alone cannot tell whether the cluster has lost its
// quorum or the gateway is cut off, and may not know that a second history exists.
type survey []*surveyed

// surveyed is one endpoint and its latest response. It has its own client, because a login at one history is not valid
// at another.
type surveyed struct {
	endpoint string
	config   clientv3.Config
	client   *clientv3.Client // nil until the login has succeeded
	cluster  *gatewaypb.Cluster
	err      error // set if cluster is nil
	waits    bool  // err is the reason why the endpoint serves no clients yet
	learner  bool  // err is only the refusal of the login, which a healthy learner shares with etcd
	reported bool  // the last report has a finding about the endpoint
	// rival says how the endpoint's quorum differs from that of another endpoint, or is "".
	rival string
}

// newSurvey returns a survey of the endpoints in flags, which the caller must close.
func newSurvey(flags *clientFlags) (s survey, err error) {
	config, err := flags.config()
	if err != nil {
		return nil, err
	}
	for _, endpoint := range config.Endpoints {
		one := config
		one.Endpoints = []string{endpoint}
		s = append(s, &surveyed{endpoint: endpoint, config: one})
	}
	return s, nil
}

func (s survey) close() {
	for _, e := range s {
		if e.connected() {
			_ = e.client.Close() // no call is in flight
		}
	}
}

func (e *surveyed) connected() bool { return e.client != nil }

// leaderless reports whether the endpoint has returned no overview, and has said that it reaches no leader.
// /health says so as "RAFT NO LEADER", or with the error of its read.
func (e *surveyed) leaderless() bool {
	return e.err != nil && !e.waits && strings.Contains(strings.ToLower(e.err.Error()), "no leader")
}

// subject names the endpoint in a check of the doctor.
func (e *surveyed) subject() string { return keytext.HidePasswords("endpoint " + e.endpoint) }

// ask returns the overview of the endpoint that knows most, with findings about the other endpoints and the verdict on
// all of them. It fails only if no endpoint returns an overview.
func (s survey) ask(ctx context.Context) (*gatewaypb.Cluster, error) {
	s.askAll(ctx)
	s.findRivals(ctx)
	return s.report()
}

// askAll replaces the response of each endpoint.
func (s survey) askAll(ctx context.Context) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var asking sync.WaitGroup
	for _, e := range s {
		asking.Go(func() {
			e.ask(ctx)
			if e.cluster != nil && reachOf(e.cluster) == reachesData {
				time.AfterFunc(stragglerWait, func() { cancel(errStraggler) })
			}
		})
	}
	asking.Wait()
}

// ask replaces the endpoint's overview or its error. The error includes the reason of /health, which needs no login.
func (e *surveyed) ask(ctx context.Context) {
	e.cluster = nil
	e.learner = false
	if e.connected() {
		e.client.ActiveConnection().ResetConnectBackoff() // gRPC would wait up to two minutes after an outage
	} else {
		e.err = checkWaiting(e.config)
		e.waits = e.err != nil
		if e.waits {
			return
		}
	}
	health := make(chan error, 1)
	explain := time.AfterFunc(explainAfter, func() { health <- askHealth(e.config) })
	e.cluster, e.err = e.overview(ctx)
	pending := explain.Stop()
	if e.err == nil {
		return
	}
	if pending {
		explain.Reset(0)
	}
	if ctx.Err() != nil && !errors.Is(e.err, context.DeadlineExceeded) { // see keepConnectionError
		e.err = context.Cause(ctx)
	}
	var unhealthy error
	select {
	case unhealthy = <-health:
	case <-ctx.Done():
		if len(health) > 0 {
			unhealthy = <-health
		}
	}
	if unhealthy != nil && (ctx.Err() != nil || (!e.connected() && migrate.IsUnavailable(e.err))) {
		e.err = nil // the outage has prevented the login, and the connection flags are correct
	}
	e.learner = unhealthy == nil && errors.Is(e.err, rpctypes.Error(rpctypes.ErrGRPCNotSupportedForLearner))
	e.err = errors.Join(e.err, unhealthy)
}

// overview logs in unless it has before, and requests the overview. The end of ctx aborts the login with the same cause,
// but does not close a client that has logged in.
func (e *surveyed) overview(ctx context.Context) (*gatewaypb.Cluster, error) {
	if !e.connected() {
		config := e.config
		lifetime, abandon := context.WithCancelCause(context.WithoutCancel(ctx))
		config.Context = lifetime
		config.DialOptions = append(slices.Clip(config.DialOptions), grpc.WithChainUnaryInterceptor(loginWithoutWait))
		keep := context.AfterFunc(ctx, func() { abandon(context.Cause(ctx)) })
		client, err := newClient(config)
		if !keep() && err == nil {
			err = errors.Join(ctx.Err(), client.Close())
		}
		if err != nil {
			return nil, fmt.Errorf("connect to %s: %w", e.endpoint, withRemedy(err))
		}
		e.client = client
	}
	return askStatus(ctx, e.client)
}

// loginWithoutWait fails a login at once if the endpoint accepts no connection. clientv3 would wait for that endpoint.
func loginWithoutWait(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if method != pb.Auth_Authenticate_FullMethodName {
		return invoke(ctx, method, req, reply, conn, opts...)
	}
	err := invoke(ctx, method, req, reply, conn, append(opts, grpc.WaitForReady(false))...)
	if err != nil && strings.Contains(err.Error(), "Error while dialing") { // gRPC reports the cause only as text
		return withoutRetry(err)
	}
	return err
}

// responding returns the endpoints whose latest response is an overview.
func (s survey) responding() survey {
	return slices.DeleteFunc(slices.Clone(s), func(e *surveyed) bool { return e.cluster == nil })
}

// report combines the latest responses. It prefers an endpoint whose reads work, and then the one that reaches most members.
// Without any overview, it returns the errors of all endpoints.
func (s survey) report() (*gatewaypb.Cluster, error) {
	responded := s.responding()
	if len(responded) == 0 {
		failures := convertEach(s, func(e *surveyed) error { return e.err })
		if slices.ContainsFunc(s, (*surveyed).leaderless) {
			failures = append(failures, errors.New(remedyNoLeader))
		}
		return nil, errors.Join(failures...)
	}
	best := slices.MaxFunc(responded, func(a, b *surveyed) int {
		return cmp.Or(cmp.Compare(reachOf(a.cluster), reachOf(b.cluster)), cmp.Compare(runningMembers(a.cluster), runningMembers(b.cluster)))
	})
	c := best.cluster
	if diagnosis.LacksQuorum(c) && len(s) > 1 {
		adviseRecovery(c)
	}
	found := diagnosis.List(c.Findings)
	for _, e := range s {
		kind, detail := e.compare(best)
		e.reported = detail != ""
		found.Add(kind, keytext.HidePasswords(e.endpoint), keytext.HidePasswords(joinLines(detail)))
	}
	c.Findings = found.Sorted()
	c.Verdict = diagnosis.Judge(c)
	return c, nil
}

// joinLines returns text as one line.
func joinLines(text string) string { return strings.NewReplacer(":\n", ": ", "\n", "; ").Replace(text) }

// adviseRecovery extends the advice of an overview, after several endpoints have all reported no quorum. A finding that
// has the advice as its remedy gets the extension too.
func adviseRecovery(c *gatewaypb.Cluster) {
	extended := strings.TrimSpace(c.Advice + " None of the given endpoints has reported a quorum. " +
		`If members are permanently gone, "Recover from a lost quorum" in docs/troubleshooting.md says how to prove that.`)
	for _, f := range c.Findings {
		if diagnosis.NoQuorum.Is(f) && f.Remedy == c.Advice {
			f.Remedy = extended
		}
	}
	c.Advice = extended
}

// compare returns the kind and the detail of a finding if e fails in a way that the overview of best does not show. Otherwise
// the detail is "". An endpoint without a leader may be unable to name its history, so its remedy does not promise that it catches up.
func (e *surveyed) compare(best *surveyed) (kind diagnosis.Kind, detail string) {
	quorum := reachOf(best.cluster) > reachesNoLeader
	switch {
	case e.learner: // the overview of best has its state
		return kind, ""
	case e.cluster == nil && (!quorum || !e.leaderless()): // a login needs a quorum
		return diagnosis.EndpointFails.With(e.remedy()), e.err.Error()
	case e.cluster != nil && !sameHistory(e.cluster, best.cluster):
		return diagnosis.OtherCluster, fmt.Sprintf("serves a different history (cluster %s, history %v) than %s (cluster %s, history %v), which this report describes",
			e.cluster.Id, historyOf(e.cluster), best.endpoint, best.cluster.Id, historyOf(best.cluster))
	case e.rival != "":
		return diagnosis.TwoQuorums, e.rival
	case !quorum:
		return kind, ""
	case e.cluster == nil || reachOf(e.cluster) == reachesNoLeader:
		return diagnosis.EndpointCutOff, "is cut off from the quorum, which " + best.endpoint + " reaches"
	}
	for _, f := range e.cluster.Findings {
		known := slices.ContainsFunc(best.cluster.Findings, func(o *gatewaypb.Finding) bool { return o.Kind == f.Kind && o.Subject == f.Subject })
		if f.Severity == diagnosis.Page && !known {
			kind = diagnosis.Kind{Name: f.Name, Category: f.Kind, Severity: f.Severity, Subject: diagnosis.EndpointFails.Subject, Remedy: f.Remedy}
			return kind, f.Subject + ": " + f.Detail
		}
	}
	return kind, ""
}

func sameHistory(a, b *gatewaypb.Cluster) bool {
	return a.Id == b.Id && !historyOf(a).Differs(historyOf(b))
}

func historyOf(c *gatewaypb.Cluster) logid.History {
	return logid.History{Epoch: logid.Epoch(c.Epoch), ID: c.History}
}

// reach is how far a linearizable read gets at a gateway.
type reach int

const (
	reachesNoLeader reach = iota
	reachesLeader
	reachesData
)

// reachOf returns the reach of the gateway that made an overview.
func reachOf(c *gatewaypb.Cluster) reach {
	found := diagnosis.List(c.Findings)
	switch {
	case diagnosis.LacksQuorum(c) || found.Has(diagnosis.NoLeader):
		return reachesNoLeader
	case found.Has(diagnosis.NoStore, diagnosis.ReadsFail):
		return reachesLeader
	default:
		return reachesData
	}
}

func runningMembers(c *gatewaypb.Cluster) (n int) {
	for _, m := range c.Members {
		if m.RaftRunning {
			n++
		}
	}
	return n
}
