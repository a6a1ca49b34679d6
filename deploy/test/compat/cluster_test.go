package compat

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

const (
	waitTimeout    = 60 * time.Second // for any condition, on a busy machine
	attemptTimeout = 10 * time.Second // for one attempt to observe a condition
	pollInterval   = 20 * time.Millisecond
)

// process is a command line that can run several times, with any program.
type process struct {
	*harness.Child // the latest run; nil before the first

	name     string
	args     []string
	dir      string // the working directory, which also holds the log
	expected bool   // whether the process should be running
}

// start starts the process until the end of the test, and does not wait for it to be ready.
func (p *process) start(t *testing.T, program string) {
	t.Helper()
	cmd := command(t.Context(), p.dir, nil, append([]string{program}, p.args...)...)
	child, err := harness.Spawn(cmd, filepath.Join(p.dir, p.name+".log"))
	must(t, err)
	t.Cleanup(child.Kill)
	p.Child = child
	p.expected = true
}

// stop sends SIGTERM and waits for a clean exit.
func (p *process) stop(t *testing.T) {
	t.Helper()
	p.expected = false
	must(t, p.Signal(syscall.SIGTERM))
	err := p.Wait(t.Context())
	if err != nil {
		t.Fatalf("%s did not stop cleanly: %v", p.name, err)
	}
}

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
			if t.Failed() && p.Child != nil {
				lines := strings.SplitAfter(p.Output(), "\n")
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
	processes = slices.DeleteFunc(slices.Clone(processes), func(p *process) bool { return !p.expected })
	for _, p := range processes {
		must(t, p.Signal(syscall.SIGKILL))
	}
	for _, p := range processes {
		p.Kill()
		p.expected = false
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
			if p.expected && p.Exited() {
				t.Fatalf("waiting for %s: %s exited: %v", what, p.name, p.Wait(t.Context()))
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
	return clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{harness.FastReconnect}}
}

// dialDaemon connects to the internal API of a daemon.
func (c *cluster) dialDaemon(t *testing.T, address string) *grpc.ClientConn {
	t.Helper()
	if socket, ok := strings.CutPrefix(address, "unix:"); ok {
		address = "unix:" + c.dir + "/" + socket
	}
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()), harness.FastReconnect)
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}
