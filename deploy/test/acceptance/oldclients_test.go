package acceptance

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os/exec"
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
	"github.com/quartet-kv/quartet/services/lib/certs"
)

const (
	callWithin = 2 * time.Second // one call of a caller
	callEvery  = 50 * time.Millisecond
	// callsToBelieve are more than a client makes before it has asked each gateway.
	callsToBelieve = 12
)

// caller is a client that calls again and again, each call on its own: what the client
// package does about a gateway that is gone is all the help it has.
type caller struct {
	name string
	mu   struct {
		sync.Mutex
		from         time.Time // calls that began before do not count
		good, inARow int
		last         string // failure
	}
}

func (c *caller) note(began time.Time, outcome string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case began.Before(c.mu.from):
	case outcome == "ok":
		c.mu.good++
		c.mu.inARow++
	default:
		c.mu.inARow, c.mu.last = 0, outcome
	}
}

func (c *caller) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.from, c.mu.good, c.mu.inARow = time.Now(), 0, 0
}

// wait returns when enough calls that began after the last forget were good: one after the
// other without a failure between them if all must be.
func (c *caller) wait(t *testing.T, all bool, within time.Duration) {
	t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(within); ; <-tick.C {
		c.mu.Lock()
		took, good, last := time.Since(c.mu.from), c.mu.good, c.mu.last
		if all {
			good = c.mu.inARow
		}
		c.mu.Unlock()
		if good >= callsToBelieve {
			t.Logf("%s: %d calls worked after %v", c.name, good, took.Round(time.Millisecond))
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%s does not work: %d good calls after %v, the last failure was %s", c.name, good, took, last)
		}
	}
}

// alive is when a client asks a silent server for a sign of life.
type alive struct{ after, within time.Duration }

// keepAliveOfKubernetes is what Kubernetes' API server has, or as little as gRPC allows.
func keepAliveOfKubernetes() alive {
	if tier.Large.Selected() {
		return alive{30 * time.Second, 10 * time.Second}
	}
	return alive{10 * time.Second, 3 * time.Second}
}

// callNow calls through today's client package until the test ends.
func callNow(t *testing.T, c *caller, endpoints []string, config *tls.Config, a alive) {
	t.Helper()
	cl, err := clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: config, DialKeepAliveTime: a.after, DialKeepAliveTimeout: a.within, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	var calling sync.WaitGroup
	calling.Go(func() {
		tick := time.NewTicker(callEvery)
		defer tick.Stop()
		for t.Context().Err() == nil {
			ctx, cancel := context.WithTimeout(t.Context(), callWithin)
			began, outcome := time.Now(), "ok"
			if _, err := cl.Put(ctx, c.name, ""); err != nil {
				outcome = err.Error()
			}
			cancel()
			c.note(began, outcome)
			<-tick.C
		}
	})
	t.Cleanup(func() { calling.Wait(); cl.Close() })
}

// callAsOf34 calls through the client package of etcd 3.4, in a process of its own.
func callAsOf34(t *testing.T, c *caller, endpoints []string, ca string, a alive) {
	t.Helper()
	program, err := current.bins.Client34(slowContext(t))
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), program, "--endpoints="+strings.Join(endpoints, ","), "--cacert="+ca, "--key="+c.name,
		"--within="+callWithin.String(), "--pause="+callEvery.String(), "--keepalive-time="+a.after.String(), "--keepalive-timeout="+a.within.String())
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var reading sync.WaitGroup
	reading.Go(func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			began, outcome, _ := strings.Cut(lines.Text(), " ")
			if ns, err := strconv.ParseInt(began, 10, 64); err == nil {
				c.note(time.Unix(0, ns), outcome)
			}
		}
		_ = cmd.Wait() // killed, with the test's context
	})
	t.Cleanup(reading.Wait)
}

// gatewaysWithNames starts three gateways, each at an address of its own with a certificate
// for that address alone, and returns their URLs. Their names are named-1 to named-3.
func gatewaysWithNames(t *testing.T, tg *target, a *authority) []string {
	t.Helper()
	port, err := ports.Free(1)
	if err != nil {
		t.Fatal(err)
	}
	var urls []string
	for i := 1; i <= 3; i++ {
		host := fmt.Sprintf("127.0.0.%d", i+1)
		cert := a.issue(certs.Request{File: host, Hosts: []string{host}})
		urls = append(urls, "https://"+net.JoinHostPort(host, strconv.Itoa(port)))
		tg.addGateway(t, fmt.Sprintf("named-%d", i), "--nats=nats://"+tg.address("nats"),
			"--client-listen="+urls[i-1], "--cert-file="+cert.CertFile, "--key-file="+cert.KeyFile)
	}
	return urls
}

// address is where a daemon of split listens.
func (tg *target) address(name string) string {
	for _, p := range tg.Processes() {
		if p.Name == name {
			return p.Address
		}
	}
	return ""
}

// addGateway starts one more gateway of a split cluster.
func (tg *target) addGateway(t *testing.T, name string, args ...string) {
	t.Helper()
	seeds := strings.TrimSuffix(tg.address("consensusd-1")+","+tg.address("consensusd-2"), ",") // there may be one
	args = append([]string{"gatewayd", "--name=" + name, "--consensus=" + seeds}, args...)
	if err := tg.Add(name, args...); err != nil {
		t.Fatal(err)
	}
}

// TestClientsOutliveGatewaysWithNames: each of three gateways, with a certificate for itself
// alone, is killed, asked to end (SIGTERM), and stopped where it stands. Clients of etcd 3.4 and
// of today go on: after its end all calls work within seconds. A gateway that is stopped answers nothing and
// closes nothing, so a client that asks for no sign of life loses the calls that go there,
// as with etcd; one that does leaves it.
func TestClientsOutliveGatewaysWithNames(t *testing.T) {
	tier.Etcd.Require(t)
	t.Parallel() // it mostly waits
	onFresh(t, harness.Options{Members: 3, Gateways: 1}, func(t *testing.T, tg *target) {
		a := newAuthority(t)
		urls := gatewaysWithNames(t, tg, a)
		config, never, kubernetes := a.client(a.trust()), alive{}, keepAliveOfKubernetes()
		plain, plain34, kube, kube34 := &caller{name: "client"}, &caller{name: "client of 3.4"}, &caller{name: "client of Kubernetes"}, &caller{name: "client of 3.4 and Kubernetes"}
		callNow(t, plain, urls, config, never)
		callNow(t, kube, urls, config, kubernetes)
		callAsOf34(t, plain34, urls, a.ca(), never)
		callAsOf34(t, kube34, urls, a.ca(), kubernetes)
		all := []*caller{plain, plain34, kube, kube34}
		each := func(fault func(string) error, name string, must map[*caller]bool, within time.Duration) {
			t.Helper()
			if err := fault(name); err != nil {
				t.Fatal(err)
			}
			for _, c := range all {
				c.forget()
			}
			for _, c := range all {
				c.wait(t, must[c], within)
			}
		}
		everyCall := map[*caller]bool{plain: true, plain34: true, kube: true, kube34: true}
		each(func(string) error { return nil }, "", everyCall, resumeWithin)
		for i := range urls {
			name := fmt.Sprintf("named-%d", i+1)
			for how, end := range map[string]func(context.Context, string) error{"killed": tg.Kill, "asked to end": tg.Terminate} {
				t.Logf("%s is %s", name, how)
				each(func(name string) error { return end(testContext(t), name) }, name, everyCall, resumeWithin)
				each(tg.Restart, name, everyCall, resumeWithin)
				waitGateway(t, urls[i], config)
			}
			if i > 0 && !tier.Large.Selected() { // one takes as long as Kubernetes' clients need to see it
				continue
			}
			t.Logf("%s is stopped", name)
			each(tg.Pause, name, map[*caller]bool{kube: true, kube34: true}, resumeWithin+kubernetes.after+kubernetes.within)
			each(tg.Resume, name, everyCall, resumeWithin)
		}
	}, harness.Split)
}

// waitGateway returns when a gateway serves by itself.
func waitGateway(t *testing.T, url string, config *tls.Config) {
	t.Helper()
	cl, err := clientv3.New(clientv3.Config{Endpoints: []string{url}, TLS: config, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for ctx := testContext(t); ; {
		try, cancel := context.WithTimeout(ctx, callWithin)
		_, err := cl.Get(try, "k")
		cancel()
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			t.Fatalf("%s does not serve: %v", url, err)
		}
	}
}
