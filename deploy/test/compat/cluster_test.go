package compat

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
)

const (
	waitTimeout    = 60 * time.Second // for any condition, on a busy machine
	attemptTimeout = 10 * time.Second // for one attempt to observe a condition
	pollInterval   = 20 * time.Millisecond
)

// fastReconnect replaces gRPC's default backoff, which waits a second after a refused connection.
var fastReconnect = grpc.WithConnectParams(grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: pollInterval, Multiplier: 1, MaxDelay: pollInterval},
	MinConnectTimeout: attemptTimeout,
})

// cluster is a set of server processes that keep their data in the subdirectory "data" of dir.
type cluster struct {
	layout
	dir     string
	members []*member
	nats    *process // split mode only
	natsURL string
}

// newCluster plans a cluster and starts nothing. If the test fails, the cluster prints its logs.
func newCluster(t *testing.T, l layout) *cluster {
	t.Helper()
	c := &cluster{layout: l, dir: t.TempDir()}
	c.plan(t)
	t.Cleanup(func() {
		for _, p := range c.processes() {
			if p.cmd != nil {
				<-p.exited // the end of the test's context has killed the process
			}
			if t.Failed() {
				lines := strings.SplitAfter(p.log(), "\n")
				t.Logf("end of the log of %s:\n%s", p.name, strings.Join(lines[max(0, len(lines)-20):], ""))
			}
		}
	})
	return c
}

// processes returns all processes in the order in which they start.
func (c *cluster) processes() []*process {
	var all []*process
	if c.nats != nil {
		all = append(all, c.nats)
	}
	for _, m := range c.members {
		all = append(all, m.processes...)
	}
	return all
}

// start starts all processes and waits until every member serves.
func (c *cluster) start(t *testing.T, program string) {
	t.Helper()
	for _, p := range c.processes() {
		p.start(t, program)
	}
	for _, m := range c.members {
		c.waitServing(t, m)
	}
}

// stop stops all processes cleanly.
func (c *cluster) stop(t *testing.T) {
	t.Helper()
	for _, p := range slices.Backward(c.processes()) {
		p.stop(t)
	}
}

// kill kills all processes of the cluster.
func (c *cluster) kill(t *testing.T) {
	t.Helper()
	killAll(t, c.processes())
}

// killAll sends SIGKILL to all running processes before it waits for any of them.
func killAll(t *testing.T, processes []*process) {
	t.Helper()
	processes = slices.DeleteFunc(slices.Clone(processes), func(p *process) bool { return p.cmd == nil })
	for _, p := range processes {
		must(t, p.cmd.Process.Kill())
	}
	for _, p := range processes {
		p.wait(t)
	}
}

// waitServing waits until a member responds to a linearizable read.
func (c *cluster) waitServing(t *testing.T, m *member) {
	t.Helper()
	c.eventually(t, "a linearizable read at "+m.name, func(ctx context.Context) error {
		_, err := m.client.Get(ctx, "ready")
		if errors.Is(err, rpctypes.ErrUserEmpty) { // authentication is enabled
			return nil
		}
		return err
	})
}

// eventually repeats attempt until it succeeds. It fails the test as soon as a process crashes.
func (c *cluster) eventually(t *testing.T, what string, attempt func(context.Context) error) {
	t.Helper()
	for deadline := time.Now().Add(waitTimeout); ; time.Sleep(pollInterval) {
		ctx, cancel := context.WithTimeout(t.Context(), attemptTimeout)
		err := attempt(ctx)
		cancel()
		for _, p := range c.processes() {
			if p.crashed() {
				t.Fatalf("waiting for %s: %s exited: %v", what, p.name, p.cmd.ProcessState)
			}
		}
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("waited %v for %s: %v", waitTimeout, what, err)
		}
	}
}

// login returns a client of the first member that is authenticated as a user of the fixtures.
func (c *cluster) login(t *testing.T, user string) *clientv3.Client {
	t.Helper()
	return c.loginAt(t, c.members[0], user)
}

func (c *cluster) loginAt(t *testing.T, m *member, user string) (client *clientv3.Client) {
	t.Helper()
	c.eventually(t, "the login of "+user, func(context.Context) (err error) {
		config := clientConfig(m.endpoint)
		config.Username, config.Password = user, password(user)
		client, err = clientv3.New(config)
		return err
	})
	t.Cleanup(func() { client.Close() })
	return client
}

func password(user string) string { return fmt.Sprintf("password of %s", user) }

func clientConfig(endpoint string) clientv3.Config {
	return clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{fastReconnect}}
}

// dialDaemon connects to the internal API of a daemon.
func (c *cluster) dialDaemon(t *testing.T, address string) *grpc.ClientConn {
	t.Helper()
	if socket, ok := strings.CutPrefix(address, "unix:"); ok {
		address = "unix:" + c.dir + "/" + socket
	}
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()), fastReconnect)
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}
