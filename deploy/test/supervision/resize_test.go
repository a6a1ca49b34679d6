package supervision

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// pods runs members as a StatefulSet does. The members keep their directories.
type pods struct {
	t         *testing.T
	dir       string
	flags     [][]string
	endpoints []string
	servers   []*server
}

func newPods(t *testing.T, n int) *pods {
	t.Parallel()
	p := &pods{t: t, dir: t.TempDir(), flags: members(t, n, "http"), servers: make([]*server, n)}
	for _, flags := range p.flags {
		p.endpoints = append(p.endpoints, strings.TrimPrefix(flags[1], "--listen-client-urls="))
	}
	p.setPassword("secret\r\n")
	return p
}

const withPassword = "--root-password-file=password"

func (p *pods) setPassword(text string) {
	must(p.t, os.WriteFile(filepath.Join(p.dir, "password"), []byte(text), 0o600))
}

// start kills and starts the members from first to last.
func (p *pods) start(first, last int, flags ...string) {
	for i := first; i <= last; i++ {
		if p.servers[i] != nil {
			p.servers[i].Kill()
		}
		p.servers[i] = start(p.t, p.dir, member(slices.Concat(p.flags[i], flags), "--self-heal", "--bcrypt-cost=4")...)
	}
}

func (p *pods) awaitReady(first, last int) {
	p.t.Helper()
	for _, s := range p.servers[first : last+1] {
		s.expect("READY=1")
	}
}

// retain runs the command, and fails unless its success and its output are as given.
func (p *pods) retain(args string, succeeds bool, want string) {
	p.t.Helper()
	for flag, value := range map[string]string{" --timeout=": "1m", " --user=": "root:secret"} {
		if !strings.Contains(args, flag) {
			args += flag + value
		}
	}
	argv := strings.Fields("member retain --endpoints=" + strings.Join(p.endpoints, ",") + " " + args)
	out, err := exec.Command(program, argv...).CombinedOutput()
	if p.t.Logf("retain %s:\n%s", args, out); (err == nil) != succeeds || !strings.Contains(string(out), want) {
		p.t.Fatalf("got %v, want %q", err, want)
	}
}

// client connects to member i as root, or anonymously if password is empty.
func (p *pods) client(i int, password string) (context.Context, *clientv3.Client) {
	p.t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: p.endpoints[i : i+1], Username: "root", Password: password, DialTimeout: patience, Logger: zap.NewNop()})
	must(p.t, err)
	ctx, cancel := context.WithTimeout(p.t.Context(), 2*patience)
	p.t.Cleanup(func() { cancel(); c.Close() })
	return ctx, c
}

// expectAnonymousRead checks the first response of member i, which may still be starting.
func (p *pods) expectAnonymousRead(i int, want error) {
	p.t.Helper()
	ctx, c := p.client(i, "")
	if _, err := c.Get(ctx, "k", clientv3.WithSerializable()); !errors.Is(err, want) {
		p.t.Fatalf("got %v, want %v; output:\n%s", err, want, p.servers[i].Output())
	}
}

func TestShrinkAndGrowWithKeptDirectories(t *testing.T) {
	tier.Release.Require(t)
	const done, removed = "no members other than", "was removed from the cluster"
	p := newPods(t, 5)
	p.start(0, 4, withPassword, "--rejoin-token=a")
	p.awaitReady(0, 4)
	p.start(2, 2, withPassword, "--rejoin-token=a", "--leader-priority=1")
	p.retain("m0 m1 m2 m3 m4 m5", true, done)
	p.retain("m0 --user=root:wrong", false, "authentication failed")
	p.servers[4].Kill()
	p.retain("m0 m4 --timeout=8s", false, "is not a healthy voter")
	p.retain("m0 m1 m2", true, done)
	p.servers[3].waitForOutput(removed)
	p.start(3, 3, withPassword, "--rejoin-token=a")
	p.servers[3].waitForOutput(removed)
	p.retain("m0", true, done)
	p.servers[2].waitForOutput(removed)

	const keys = 40 // more bytes than the leader caches, or sends without an acknowledgement
	ctx, c := p.client(0, "secret")
	for i := range keys {
		_, err := c.Put(ctx, fmt.Sprint("k", i), strings.Repeat("v", 1<<20))
		must(t, err)
	}
	p.start(1, 4, withPassword, "--rejoin-token=b")
	p.servers[1].waitForOutput("has a new rejoin token")
	p.start(1, 1, withPassword, "--rejoin-token=b")
	p.servers[2].waitForOutput("has joined the cluster")
	p.start(2, 2, withPassword, "--rejoin-token=b")
	p.awaitReady(1, 4)
	for voters := 0; voters < 5; time.Sleep(100 * time.Millisecond) {
		list, err := c.MemberList(ctx)
		must(t, err)
		voters = 0
		for _, m := range list.Members {
			if m.Name != "" {
				voters++
			}
		}
	}
	p.retain("m4", true, done)
	p.servers[3].waitForOutput(removed)
	ctx, c = p.client(4, "secret")
	if r, err := c.Get(ctx, "k", clientv3.WithPrefix(), clientv3.WithCountOnly()); err != nil || r.Count != keys {
		t.Fatalf("got %v, %v", r, err)
	}
}

func TestRootPasswordActsOnce(t *testing.T) {
	tier.Release.Require(t)
	p := newPods(t, 3)
	p.start(0, 2, withPassword)
	p.expectAnonymousRead(0, rpctypes.ErrUserEmpty)
	p.awaitReady(0, 2)
	ctx, c := p.client(0, "secret")
	p.servers[2].Kill()
	for range 2 { // m0 must sync these entries, and with them the commit index of the earlier ones
		_, err := c.Put(ctx, "k", "v")
		must(t, err)
	}

	p.setPassword("other")
	p.servers[1].Kill()
	p.start(0, 0, withPassword)
	p.expectAnonymousRead(0, rpctypes.ErrUserEmpty)
	p.retain("m0 m1 m2", true, "no members other than")
	p.retain("m0 --timeout=1s", false, "--timeout")

	p.start(1, 2, withPassword)
	p.awaitReady(0, 2)
	ctx, c = p.client(0, "secret")
	_, err := c.AuthDisable(ctx)
	must(t, err)
	p.start(0, 2, withPassword)
	p.awaitReady(0, 2)
	ctx, c = p.client(0, "")
	if r, err := c.AuthStatus(ctx); err != nil || r.Enabled {
		t.Fatalf("got %v, %v", r, err)
	}
}

// The existing user without a role is also what a kill between two steps leaves behind.
func TestRootPasswordOnAnExistingCluster(t *testing.T) {
	tier.Release.Require(t)
	p := newPods(t, 2)
	p.start(0, 1)
	p.awaitReady(0, 1)
	ctx, c := p.client(0, "")
	_, err := c.UserAdd(ctx, "root", "earlier")
	must(t, err)
	p.servers[1].Kill()
	p.start(0, 0, withPassword)
	p.servers[0].waitForOutput("enabling auth failed")
	if out, err := exec.Command(program, "status", "--endpoints="+p.endpoints[0]).CombinedOutput(); err == nil || !strings.Contains(string(out), "--root-password-file") {
		t.Fatalf("status without a quorum: %v\n%s", err, out)
	}
	p.start(1, 1)
	p.expectAnonymousRead(0, rpctypes.ErrUserEmpty)
	ctx, c = p.client(0, "earlier")
	_, err = c.RoleGet(ctx, "root")
	must(t, err)
}
