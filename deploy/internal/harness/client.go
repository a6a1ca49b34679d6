package harness

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

const (
	dialWithin = 5 * time.Second
	askWithin  = 2 * time.Second // one try of a readiness read
)

// FastReconnect is an option for a client of a process that is still starting. By default, gRPC waits for
// a second after a refused connection.
var FastReconnect = grpc.WithConnectParams(grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: pollEvery, Multiplier: 1.2, MaxDelay: 100 * time.Millisecond},
	MinConnectTimeout: 20 * time.Second, // gRPC's default
})

// Client returns a client of the given endpoints, of all of them if none are
// given. The caller closes it.
func (c *Cluster) Client(endpoints ...string) (*clientv3.Client, error) {
	if len(endpoints) == 0 {
		endpoints = c.Endpoints()
	}
	return c.dial(endpoints)
}

func (c *Cluster) dial(endpoints []string, options ...grpc.DialOption) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Endpoints:   endpoints,
		TLS:         c.opts.TLS,
		DialTimeout: dialWithin,
		DialOptions: options,
		Logger:      zap.NewNop(),
	})
}

func (c *Cluster) waitServes(ctx context.Context, endpoint string) error {
	cl, err := c.dial([]string{endpoint}, FastReconnect)
	if err != nil {
		return err
	}
	defer cl.Close()
	return waitFor(ctx, "linearizable read at "+endpoint, func() (bool, error) {
		try, cancel := context.WithTimeout(ctx, askWithin)
		defer cancel()
		_, err := cl.Get(try, "harness-ready")
		// A learner refuses it once it serves, and so does a cluster with auth on.
		if err == nil || errors.Is(err, rpctypes.ErrUserEmpty) || errors.Is(err, rpctypes.Error(rpctypes.ErrGRPCNotSupportedForLearner)) {
			return true, nil
		}
		return false, c.checkRunning()
	})
}

// Etcdctl runs etcdctl against all endpoints and returns its standard output.
// The error holds its standard error.
func (c *Cluster) Etcdctl(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "etcdctl", args...)
	cmd.Env = append(os.Environ(), "ETCDCTL_API=3", "ETCDCTL_ENDPOINTS="+strings.Join(c.Endpoints(), ","))
	return output("etcdctl", cmd)
}

// Quartet runs one of the program's own commands and returns its standard output.
// The error holds its standard error.
func (c *Cluster) Quartet(ctx context.Context, args ...string) (string, error) {
	return output("quartet", exec.CommandContext(ctx, c.program, args...))
}

func output(name string, cmd *exec.Cmd) (string, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %s: %w: %s", name, strings.Join(cmd.Args[1:], " "), err, strings.TrimSpace(stderr.String()))
	}
	return string(out), err
}

// DataDir is where a member (compact, etcd) keeps its data.
func (c *Cluster) DataDir(member string) string { return c.dataDir(member) }

// Leader returns the leader: its number, from 1, and the endpoint of the member
// or gateway with that number (empty if there is none).
func (c *Cluster) Leader(ctx context.Context) (int, string, error) {
	cl, err := c.Client()
	if err != nil {
		return 0, "", err
	}
	defer cl.Close()
	list, err := cl.MemberList(ctx)
	if err != nil {
		return 0, "", err
	}
	for _, ep := range c.Endpoints() {
		status, err := cl.Status(ctx, ep)
		if err != nil || status.Leader == 0 {
			continue
		}
		for _, m := range list.Members {
			if m.ID != status.Leader {
				continue
			}
			var n int
			if _, err := fmt.Sscanf(m.Name[strings.LastIndexAny(m.Name, "-m")+1:], "%d", &n); err != nil {
				return 0, "", fmt.Errorf("member name %q does not end in a number", m.Name)
			}
			if n <= len(c.members) {
				return n, c.members[n-1].Endpoint, nil
			}
			return n, "", nil
		}
	}
	return 0, "", fmt.Errorf("no endpoint reports a leader")
}

// WaitHealthy waits until the named process serves: a daemon of split says so by
// the gRPC health service on its address (NATS by taking a connection), any
// other process by a linearizable read on every endpoint.
func (c *Cluster) WaitHealthy(ctx context.Context, name string) error {
	p := c.process(name)
	switch {
	case p == nil:
		return fmt.Errorf("unknown process %q", name)
	case p.Address == "":
		return c.WaitReady(ctx)
	case strings.HasPrefix(name, "nats"):
		return waitFor(ctx, "connection to "+name, func() (bool, error) {
			conn, err := net.DialTimeout("tcp", p.Address, dialWithin)
			if err != nil {
				return false, nil
			}
			return true, conn.Close()
		})
	}
	conn, err := grpc.NewClient(p.Address, grpc.WithTransportCredentials(insecure.NewCredentials()), FastReconnect)
	if err != nil {
		return err
	}
	defer conn.Close()
	return waitFor(ctx, "health of "+name, func() (bool, error) {
		try, cancel := context.WithTimeout(ctx, askWithin)
		defer cancel()
		resp, err := healthpb.NewHealthClient(conn).Check(try, &healthpb.HealthCheckRequest{}, grpc.WaitForReady(true))
		return err == nil && resp.Status == healthpb.HealthCheckResponse_SERVING, nil
	})
}
