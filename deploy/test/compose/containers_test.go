// Package compose tests docker-compose.yml, and a member under a memory limit, on real containers.
package compose

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/deploy/test/workload"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	startWithin = 5 * time.Minute
	writeWithin = 2 * time.Minute
	testWithin  = 8 * startWithin
	// pollInterval is long, because many conditions start a process.
	pollInterval = 500 * time.Millisecond
	// workloadPause leaves CPU for Docker. The workload then makes up to 300 calls per second.
	workloadPause = 20 * time.Millisecond
	// skipWithin is shorter than the 20 s after which a gRPC client gives up on a silent server.
	skipWithin  = 15 * time.Second
	gatewaysMax = 3
	repository  = "../../.."
)

// patientLogin gives etcdctl more than its 2 s to log in, which bcrypt can exceed on a busy machine.
const patientLogin = "ETCDCTL_DIAL_TIMEOUT=1m"

// projects limits the tests to two at a time. One test keeps more than a core busy, and Docker has addresses for only a few.
var projects = make(chan struct{}, 2)

// The offsets of a project's host ports.
const (
	balancerPort = iota
	consolePort
	singlePort
	compactPort // of member-1; the other two follow
	portCount   = compactPort + 3
)

// composed is a cluster that Compose runs, as one project of its own.
type composed struct {
	t       *testing.T
	ctx     context.Context
	program []string // Compose
	image   string
	env     []string
	root    string // of the clone in which the commands run
	dir     string // holds the files that the guide's commands write, such as .env
	name    string
	first   int    // port
	exports string // see follow

	sendDelay time.Duration // of startClients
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
	if !strings.Contains(c.read("README.md"), "\nmake compose") {
		t.Error("README.md lacks the command that this test runs")
	}
	c.shell("make compose")
	cl := c.client(c.addr(balancerPort))
	c.put(cl, "started")
	c.hasConsole("gatewayd")
	c.hasConsole("quartet")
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
	for _, service := range []string{"gatewayd", "quartet"} {
		c.compose("kill", service)
		c.compose("up", "--detach")
		c.put(cl, service+" killed and started")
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
		c.set("QUARTET_GATEWAYS", strconv.Itoa(n))
		c.compose("up", "--detach")
		c.put(cl, fmt.Sprintf("gateways scaled to %d", n))
		c.waitListed(cl, n)
	}
	c.requireSpread(gatewaysMax)
	for _, fault := range [][2]string{{"pause", "unpause"}, {"kill", "start"}} {
		gateway := c.container("gatewayd")
		c.docker(fault[0], gateway)
		c.requireSpread(gatewaysMax - 1)
		c.docker(fault[1], gateway)
		c.requireSpread(gatewaysMax)
	}
	kept()
	c.accept()
	c.single()
}

// requireSpread makes new connections until they have reached that many gateways in a row. Every connection must work.
func (c *composed) requireSpread(gateways int) {
	c.t.Helper()
	c.eventually(fmt.Sprintf("connections reach %d gateways", gateways), func() bool {
		bound := make(map[uint64]bool)
		for range gateways {
			cl := c.client(c.addr(balancerPort))
			ctx, cancel := context.WithTimeout(c.ctx, skipWithin)
			resp, err := cl.Get(ctx, "compose")
			cancel()
			if err = errors.Join(err, cl.Close()); err != nil {
				c.t.Fatalf("a new connection with %d healthy gateways: %v", gateways, err)
			}
			bound[resp.Header.MemberId] = true
		}
		return len(bound) == gateways
	})
}

// requireListedURLsWork checks all URLs of the member list, from the host and from a container on a network.
func (c *composed) requireListedURLsWork(port int, network, service string, want int) {
	c.t.Helper()
	for _, etcdctl := range [][]string{
		{"etcdctl", "--endpoints=" + c.addr(port)},
		{"docker", "run", "--rm", "--network=" + c.name + "_" + network, c.image, "etcdctl", "--endpoints=" + service + ":2379"},
	} {
		if out := c.run(etcdctl[0], append(etcdctl[1:], "endpoint", "health", "--cluster")...); strings.Count(out, "is healthy") != want {
			c.t.Errorf("%s: want %d healthy endpoints:\n%s", etcdctl, want, out)
		}
	}
}

func (c *composed) eventually(what string, condition func() bool) {
	c.t.Helper()
	c.within(writeWithin, what, condition)
}

func (c *composed) within(limit time.Duration, what string, condition func() bool) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.ctx, limit)
	defer cancel()
	for !condition() {
		if clock.Sleep(ctx, pollInterval) != nil {
			c.t.Fatalf("not within %v: %s", limit, what)
		}
	}
}

// single starts the profile of that name.
func (c *composed) single() {
	c.compose("up", "--detach", "single")
	c.put(c.client(c.addr(singlePort)), "the single member started")
	c.requireListedURLsWork(singlePort, "clients", "single", 1)
	c.hasConsole("single")
}

func (c *composed) hasConsole(service string) {
	c.t.Helper()
	c.waitHealthy(service)
	resp, err := http.Get("http://" + strings.TrimSpace(c.docker("port", c.container(service), "2378")) + "/api/cluster")
	c.must(err)
	if resp.Body.Close(); resp.StatusCode != http.StatusOK {
		c.t.Errorf("the console of %s: %s", service, resp.Status)
	}
}

// promises starts the workload of the robustness test. The returned function ends it, and reports each broken guarantee.
func (c *composed) promises() (kept func()) {
	endpoints := []string{c.addr(balancerPort)}
	load, err := workload.Start(c.ctx, workload.Config{Endpoints: endpoints, Seed: rand.Uint64(), Pause: workloadPause})
	c.must(err)
	stop := sync.OnceFunc(load.Close)
	c.t.Cleanup(stop)
	return func() {
		defer stop()
		load.Stop()
		c.t.Log(load)
		for _, finding := range load.Check(c.ctx, endpoints, 0, c.t.ArtifactDir()) {
			c.t.Error(finding)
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
	c.waitServing(store, "stored", 2481)
	for daemon, port := range map[string]int{"leased": 2482, "consensusd": 2480} {
		name := fmt.Sprintf("%s-%d", daemon, member)
		c.compose("restart", name)
		c.waitServing(name, daemon, port)
	}
}

// waitServing waits until the health service of a daemon, which has no health check, reports SERVING.
func (c *composed) waitServing(service, role string, port int) {
	c.t.Helper()
	c.eventually(service+" serves", func() bool {
		return exec.CommandContext(c.ctx, "docker", "exec", c.container(service), "quartet", "health", ports.Loopback(port),
			"--tls-cert=/certs/"+role+".crt", "--tls-key=/certs/"+role+".key", "--tls-ca=/certs/ca.crt").Run() == nil
	})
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

func (c *composed) waitHealthy(service string) { c.waitHealth(service, "healthy") }

func (c *composed) waitHealth(service, want string) {
	c.t.Helper()
	c.eventually(service+" is "+want, func() bool {
		return strings.TrimSpace(c.docker("inspect", "--format", "{{.State.Health.Status}}", c.container(service))) == want
	})
}

// accept runs the acceptance suite on the gateways' own ports, because the suite needs one endpoint for each member.
// It skips the script for "etcdctl --cluster", because a gateway does not know the host ports of the others.
// TestGuide checks that flag through the balancer.
func (c *composed) accept() {
	c.t.Helper()
	began := time.Now()
	var endpoints []string
	for _, gateway := range c.containers("gatewayd") {
		endpoints = append(endpoints, strings.TrimSpace(c.docker("port", gateway, "2379")))
	}
	c.run("env", "QUARTET_TESTS=slow,etcdctl,etcd", "go", "test", "-vet=off", "-count=1", "./deploy/test/acceptance",
		"-skip=TestEtcdctl/running/script/cluster", "-endpoints="+strings.Join(endpoints, ","))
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

// newComposed makes the test parallel, and returns a project that has neither an image nor containers yet. The end of the
// test deletes the project, and each image whose name begins with that of the project's image.
func newComposed(t *testing.T) *composed {
	t.Parallel()
	projects <- struct{}{}
	t.Cleanup(func() { <-projects })
	ctx, cancel := context.WithTimeout(t.Context(), testWithin)
	t.Cleanup(cancel)
	first, err := ports.Free(portCount)
	if err != nil {
		t.Fatal(err)
	}
	c := &composed{t: t, ctx: ctx, root: repository, program: findCompose(t), name: fmt.Sprintf("quartet%d", first), first: first}
	c.image = "quartet-test:" + c.name
	c.sendDelay = sendDelay
	c.env, c.dir = os.Environ(), t.TempDir()
	c.set("COMPOSE_PROJECT_NAME", c.name)
	c.set("QUARTET_ENV_FILE", "none") // the check must not read the developer's .env
	c.set("QUARTET_IMAGE", c.image)
	c.set("QUARTET_ENGINE_3", "pebble")
	c.program = append(c.program, "--project-name", c.name, "--env-file", filepath.Join(c.dir, ".env"))
	for name, offset := range map[string]int{
		"PORTS": balancerPort, "CONSOLE_PORT": consolePort, "SINGLE_PORT": singlePort,
		"COMPACT_PORT_1": compactPort, "COMPACT_PORT_2": compactPort + 1, "COMPACT_PORT_3": compactPort + 2,
	} {
		c.set("QUARTET_"+name, strconv.Itoa(first+offset))
	}
	t.Cleanup(func() {
		c.ctx = context.Background() // the test's has ended
		if t.Failed() {
			t.Logf("%s", c.compose("logs", "--tail=15", "--no-color"))
		}
		c.compose("--profile", "compact", "--profile", "single", "--profile", "backup", "down", "--volumes", "--remove-orphans", "--timeout", "0")
		c.run("sh", "-c", `docker volume ls --quiet --filter="label=com.docker.compose.project=$0" | xargs -r docker volume rm`, c.name) // of removed members
		c.run("sh", "-c", `docker images --format='{{.Repository}}:{{.Tag}}' "$0*" | xargs -r docker rmi`, c.image)
	})
	c.buildTree()
	return c
}

// step runs a part of a test as a subtest. A failure ends the test, because the next step needs the same cluster.
func (c *composed) step(name string, run func()) {
	test := c.t
	passed := test.Run(name, func(t *testing.T) {
		c.t = t
		run()
	})
	c.t = test
	if !passed {
		test.FailNow()
	}
}

func (c *composed) compose(args ...string) string {
	return c.run(c.program[0], slices.Concat(c.program[1:], args)...)
}

// set appends a variable to the project's .env.
func (c *composed) set(name, value string) {
	path := filepath.Join(c.dir, ".env")
	earlier, _ := os.ReadFile(path) // the first call creates the file
	err := os.WriteFile(path, fmt.Appendf(earlier, "%s=%s\n", name, value), 0o600)
	c.must(err)
}

// containers returns the IDs of a service's containers, the newest first. Their names depend on the version of Compose.
func (c *composed) containers(service string) []string {
	return strings.Fields(c.docker("ps", "--all", "--quiet",
		"--filter=label=com.docker.compose.project="+c.name, "--filter=label=com.docker.compose.service="+service))
}

// allContainers returns the IDs of the project's containers.
func (c *composed) allContainers() string {
	return c.docker("ps", "--all", "--quiet", "--filter=label=com.docker.compose.project="+c.name)
}

func (c *composed) container(service string) string {
	c.t.Helper()
	all := c.containers(service)
	if len(all) == 0 {
		c.t.Fatalf("%s has no container", service)
	}
	return all[0]
}

func (c *composed) docker(args ...string) string { return c.run("docker", args...) }

func (c *composed) run(name string, args ...string) string {
	c.t.Helper()
	cmd := exec.CommandContext(c.ctx, name, args...)
	cmd.Dir = c.root
	cmd.Env = c.env
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		c.t.Errorf("%s %s: %v\n%s", name, strings.Join(args, " "), err, &out)
	}
	return out.String()
}

// addr returns the address of the host port with that offset.
func (c *composed) addr(offset int) string { return ports.Loopback(c.first + offset) }

func (c *composed) client(endpoints ...string) *clientv3.Client {
	cl, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop(), DialKeepAliveTime: 2 * time.Second, DialKeepAliveTimeout: 2 * time.Second})
	c.must(err)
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
