// Package compose tests docker-compose.yml, and a member under a memory limit, on real containers.
package compose

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quartet-kv/quartet/deploy/harness"
	"github.com/quartet-kv/quartet/deploy/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/clock"
)

const (
	startWithin = 5 * time.Minute
	writeWithin = time.Minute
	gatewaysMax = 3
)

// composed is a cluster that Compose runs, as one project of its own.
type composed struct {
	t       *testing.T
	ctx     context.Context
	program []string // Compose
	image   string
	env     []string
	name    string
	first   int // port
}

// TestCompose starts the cluster that docker-compose.yml describes, with an image
// built without a base, and uses it while its containers are killed, paused, cut
// off, replaced and added. It keeps the promises of deploy/test/robustness meanwhile.
func TestCompose(t *testing.T) {
	tier.Compose.Require(t)
	if testing.Short() || harness.Instrumented {
		t.Skip("the image is the same with -short and with the race detector")
	}
	c := newComposed(t)
	c.run("deploy/docker/build.sh", c.image)
	c.follow("README.md")
	cl := c.client(c.endpoints(gatewaysMax)...)
	c.put(cl, "started")
	c.hasConsole("gatewayd")
	// Gateways do without the bus, so nothing else would show it.
	if logs := c.compose("logs", "--no-color"); strings.Contains(logs, "nats: connection closed") {
		t.Errorf("stores have given up on NATS:\n%s", logs)
	}
	kept := c.promises()

	for _, step := range []struct{ what, do, undo string }{
		{"a daemon of each kind killed", "kill consensusd-1 stored-2 leased-3", "up --detach"},
		{"NATS paused", "pause nats", "unpause nats"},
	} {
		c.compose(strings.Fields(step.do)...)
		c.put(cl, step.what)
		c.compose(strings.Fields(step.undo)...)
		c.put(cl, "no longer "+step.what)
	}
	for i := range 3 {
		name := fmt.Sprintf("consensusd-%d", i+1)
		c.docker("network", "disconnect", c.name+"_daemons", c.container(name))
		c.put(cl, name+" cut off")
		c.docker("network", "connect", "--alias", name, c.name+"_daemons", c.container(name))
		c.put(cl, name+" back")
	}
	for i := range 3 {
		c.renew(i + 1)
		c.put(cl, fmt.Sprintf("member %d restarted, with another engine", i+1))
	}
	// One after the other, so that each speaks for a member that none speaks for.
	for n := 1; n <= gatewaysMax; n++ {
		c.compose("up", "--detach", "--scale", fmt.Sprintf("gatewayd=%d", n))
		c.put(cl, fmt.Sprintf("gateways scaled to %d", n))
		c.waitListed(cl, n)
	}
	kept()
	c.accept()
	c.single()
}

// single starts the profile of that name, on the port after the gateways'.
func (c *composed) single() {
	c.compose("up", "--detach", "single")
	c.put(c.client(ports.Loopback(c.first+gatewaysMax)), "the single member started")
	c.hasConsole("single")
}

func (c *composed) hasConsole(service string) {
	c.t.Helper()
	c.waitHealthy(service)
	resp, err := http.Get("http://" + strings.TrimSpace(c.docker("port", c.container(service), "2378")) + "/api/cluster")
	if err != nil {
		c.t.Fatal(err)
	}
	if resp.Body.Close(); resp.StatusCode != http.StatusOK {
		c.t.Errorf("the console of %s: %s", service, resp.Status)
	}
}

// promises has clients write, watch and hold leases from now on. What it returns ends
// that, and finds what was not kept.
func (c *composed) promises() (kept func()) {
	c.t.Helper()
	program := filepath.Join(c.t.TempDir(), "robustness")
	c.run("go", "test", "-c", "-o", program, "./deploy/test/robustness")
	cmd := exec.CommandContext(c.ctx, program, "-test.run=^TestPromisesUnderFaults$", "-test.v", "-duration=1h", "-endpoints="+strings.Join(c.endpoints(gatewaysMax), ","))
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		c.t.Fatal(err)
	}
	return func() {
		c.t.Helper()
		err := errors.Join(cmd.Process.Signal(os.Interrupt), cmd.Wait())
		if c.t.Logf("%s", &out); err != nil {
			c.t.Errorf("promises under all that: %v", err)
		}
	}
}

// renew restarts the daemons of a member, its store on an empty disk and with another
// engine, and waits until each is well.
func (c *composed) renew(member int) {
	store := fmt.Sprintf("stored-%d", member)
	engine := "pebble"
	if member == 3 {
		engine = "badger"
	}
	c.env = append(c.env, fmt.Sprintf("QUARTET_ENGINE_%d=%s", member, engine))
	c.compose("rm", "--stop", "--force", store)
	c.docker("volume", "rm", fmt.Sprintf("%s_store-%d", c.name, member))
	c.compose("up", "--detach", "--no-deps", store)
	c.waitHealthy(store)
	for _, daemon := range []string{"leased", "consensusd"} {
		name := fmt.Sprintf("%s-%d", daemon, member)
		c.compose("restart", name)
		c.waitHealthy(name)
	}
}

// waitListed waits until a number of gateways are listed, and no others.
func (c *composed) waitListed(cl *clientv3.Client, gateways int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.ctx, writeWithin)
	defer cancel()
	for {
		listed := 0
		list, err := cl.MemberList(ctx)
		if err == nil {
			for _, m := range list.Members {
				listed += len(m.ClientURLs)
			}
		}
		if listed == gateways {
			return
		}
		if clock.Sleep(ctx, 100*time.Millisecond) != nil {
			c.t.Fatalf("%d gateways are listed, want %d: %v", listed, gateways, err)
		}
	}
}

func (c *composed) waitHealthy(service string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.ctx, writeWithin)
	defer cancel()
	for {
		health := c.docker("inspect", "--format", "{{.State.Health.Status}}", c.container(service))
		if strings.TrimSpace(health) == "healthy" {
			return
		}
		if clock.Sleep(ctx, 100*time.Millisecond) != nil {
			c.t.Fatalf("%s is %s after %v", service, health, writeWithin)
		}
	}
}

// accept runs the acceptance suite on the cluster.
func (c *composed) accept() {
	c.t.Helper()
	began := time.Now()
	c.run("go", "test", "-count=1", "./deploy/test/acceptance", "-endpoints="+strings.Join(c.endpoints(gatewaysMax), ","))
	c.t.Logf("acceptance suite: %v", time.Since(began).Round(time.Second))
}

// findCompose returns the plugin of docker or else docker-compose, whichever reaches a daemon.
func findCompose(t *testing.T) []string {
	var errs []error
	for _, program := range [][]string{{"docker", "compose"}, {"docker-compose"}} {
		out, err := exec.Command(program[0], append(program[1:], "--file", "../../../docker-compose.yml", "ps")...).CombinedOutput()
		if err == nil {
			t.Logf("with %s", program)
			return program
		}
		errs = append(errs, fmt.Errorf("%s: %w\n%s", program, err, out))
	}
	if os.Getenv("CI") == "true" {
		t.Fatal(errors.Join(errs...))
	}
	t.Skip(errors.Join(errs...))
	return nil
}

// newComposed returns a project that has neither an image nor containers yet.
func newComposed(t *testing.T) *composed {
	ctx, cancel := context.WithTimeout(t.Context(), 4*startWithin)
	t.Cleanup(cancel)
	first, err := ports.Free(gatewaysMax + 1)
	if err != nil {
		t.Fatal(err)
	}
	c := &composed{t: t, ctx: ctx, program: findCompose(t), name: fmt.Sprintf("quartet%d", first), first: first}
	c.image = "quartet-test:" + c.name
	c.env = append(os.Environ(), "QUARTET_IMAGE="+c.image, fmt.Sprintf("QUARTET_PORTS=%d-%d", first, first+gatewaysMax-1),
		fmt.Sprintf("QUARTET_SINGLE_PORT=%d", first+gatewaysMax), "QUARTET_ENGINE_3=pebble")
	for i := range gatewaysMax { // no test runs the gateways and the profile compact together
		c.env = append(c.env, fmt.Sprintf("QUARTET_COMPACT_PORT_%d=%d", i+1, first+i))
	}
	t.Cleanup(func() {
		c.ctx = context.Background() // the test's has ended
		if t.Failed() {
			t.Logf("%s", c.compose("logs", "--tail=15", "--no-color"))
		}
		c.compose("--profile", "compact", "--profile", "single", "--profile", "backup", "down", "--volumes", "--timeout", "5")
		c.docker("rmi", c.image)
	})
	return c
}

func (c *composed) compose(args ...string) string {
	return c.run(c.program[0], slices.Concat(c.program[1:], []string{"--project-name", c.name}, args)...)
}

// container is the id of one of a service: versions of Compose differ in names.
func (c *composed) container(service string) string {
	return strings.TrimSpace(c.docker("ps", "--latest", "--quiet",
		"--filter=label=com.docker.compose.project="+c.name, "--filter=label=com.docker.compose.service="+service))
}

func (c *composed) docker(args ...string) string { return c.run("docker", args...) }

func (c *composed) run(name string, args ...string) string {
	c.t.Helper()
	cmd := exec.CommandContext(c.ctx, name, args...)
	cmd.Dir, cmd.Env = "../../..", c.env
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		c.t.Errorf("%s %s: %v\n%s", name, strings.Join(args, " "), err, &out)
	}
	return out.String()
}

// endpoints are the published ports of the gateways, of which some may be free.
func (c *composed) endpoints(gateways int) (all []string) {
	for i := range gateways {
		all = append(all, ports.Loopback(c.first+i))
	}
	return all
}

func (c *composed) client(endpoints ...string) *clientv3.Client {
	cl, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop(), DialKeepAliveTime: 2 * time.Second, DialKeepAliveTimeout: 2 * time.Second})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { cl.Close() })
	return cl
}

// put writes and reads back, and ends the test if that takes too long.
func (c *composed) put(cl *clientv3.Client, what string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.ctx, writeWithin)
	defer cancel()
	began := time.Now()
	for {
		_, err := cl.Put(ctx, "compose", what)
		if err == nil {
			break
		}
		if ctx.Err() != nil {
			c.t.Fatalf("%s: no write within %v: %v", what, writeWithin, err)
		}
	}
	got, err := cl.Get(ctx, "compose")
	if err != nil || len(got.Kvs) != 1 || string(got.Kvs[0].Value) != what {
		c.t.Fatalf("%s: read %v, %v", what, got, err)
	}
	c.t.Logf("%s: written and read within %v", what, time.Since(began).Round(time.Millisecond))
}
