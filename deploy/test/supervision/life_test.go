package supervision

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

const (
	// checkMax limits one check. A check that should pass is repeated until patience ends.
	checkMax = 2 * time.Second
	// valueBytes is the size of the value that a new member must copy. A held link stops before it has carried that much.
	valueBytes = 1 << 20
	// transferValues is a number of values for which a new member needs a state transfer of many steps.
	transferValues = 24
	// extensionPause is longer than the time between two extensions of a start.
	extensionPause = 7 * time.Second
)

// links forwards the members' peer traffic. A hold stalls the copy of the data, but lets heartbeats and statuses pass.
type links struct {
	t       *testing.T
	held    atomic.Bool
	stalled atomic.Int64 // counts the connections that a hold has stopped
	steps   atomic.Int64 // each increment lets a held connection carry half a value
}

// to returns an address that leads to target.
func (l *links) to(target string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(l.t, err)
	l.t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			caller, err := listener.Accept()
			if err != nil {
				return
			}
			callee, err := net.Dial("tcp", target)
			if err != nil {
				caller.Close()
				continue
			}
			go l.forward(caller, callee)
			go l.forward(callee, caller)
		}
	}()
	return listener.Addr().String()
}

func (l *links) forward(to, from net.Conn) {
	defer to.Close()
	for {
		_, err := io.CopyN(to, from, valueBytes/2)
		if err != nil {
			return
		}
		if l.held.Load() {
			l.stalled.Add(1)
		}
		for step := l.steps.Load(); l.held.Load() && l.steps.Load() == step && l.t.Context().Err() == nil; {
			time.Sleep(10 * time.Millisecond)
		}
	}
}

// growing is a cluster of etcd or Quartet that begins with one member.
type growing struct {
	t       *testing.T
	dir     string
	command []string
	links   *links
	members []*joiner
}

// joiner is a member of a growing cluster.
type joiner struct {
	*server        // nil before the first start
	name, endpoint string
	peerURL        string
	id             uint64
	argv           []string
	sentReady      bool
}

// newGrowing starts the first member, and writes the value.
func newGrowing(t *testing.T, command ...string) *growing {
	c := &growing{t: t, dir: t.TempDir(), command: command, links: &links{t: t}}
	first := c.plan("new")
	c.start(first)
	first.expect("READY=1")
	c.write(1)
	return c
}

// write adds values that a new member must copy.
func (c *growing) write(values int) {
	value := make([]byte, valueBytes)
	for range values {
		_, _ = rand.Read(value) // it never fails; random bytes defeat compression
		c.retry("a write", c.members[0], func(ctx context.Context, client *clientv3.Client) error {
			_, err := client.Put(ctx, rand.Text(), string(value))
			return err
		})
	}
}

// expectExtensionsDuringProgress advances a held copy until the server extends its start timeout. It then holds the copy
// again, and waits until the extensions have ended.
func (c *growing) expectExtensionsDuringProgress(s *server) {
	c.t.Helper()
	extends := func(within time.Duration) bool {
		message, err := s.next(time.Now().Add(within))
		if err == nil && !strings.HasPrefix(message, extension) {
			c.t.Fatalf("got %q during the copy", message)
		}
		return err == nil
	}
	eventually(c.t, "an extension", func() bool {
		c.links.steps.Add(1)
		return extends(time.Second)
	})
	eventually(c.t, "the end of the extensions", func() bool { return !extends(extensionPause) })
}

// plan chooses the addresses and flags of another member.
func (c *growing) plan(state string) *joiner {
	port := freePorts(c.t, 2)
	m := &joiner{name: fmt.Sprint("m", len(c.members)), endpoint: "http://" + ports.Loopback(port)}
	m.peerURL = "http://" + c.links.to(ports.Loopback(port+1))
	c.members = append(c.members, m)
	var list []string
	for _, peer := range c.members {
		list = append(list, peer.name+"="+peer.peerURL)
	}
	m.argv = append(slices.Clone(c.command), "--name="+m.name, "--data-dir="+m.name,
		"--listen-client-urls="+m.endpoint, "--advertise-client-urls="+m.endpoint,
		"--listen-peer-urls=http://"+ports.Loopback(port+1), "--initial-advertise-peer-urls="+m.peerURL,
		"--initial-cluster="+strings.Join(list, ","), "--initial-cluster-state="+state)
	return m
}

func (c *growing) add(learner bool) *joiner {
	m := c.plan("existing")
	c.retry("member add", c.members[0], func(ctx context.Context, client *clientv3.Client) error {
		request := &etcdserverpb.MemberAddRequest{PeerURLs: []string{m.peerURL}, IsLearner: learner}
		added, err := etcdserverpb.NewClusterClient(client.ActiveConnection()).MemberAdd(ctx, request)
		m.id = added.GetMember().GetID()
		return err
	})
	return m
}

func (c *growing) start(m *joiner) {
	m.server = start(c.t, c.dir, m.argv...)
	m.sentReady = false
}

// startHeld starts a member, and returns when its copy has stalled.
func (c *growing) startHeld(m *joiner) {
	before := c.links.stalled.Load()
	c.links.held.Store(true)
	c.start(m)
	c.retry("the copy stalls", m, func(context.Context, *clientv3.Client) error {
		if c.links.stalled.Load() == before {
			return fmt.Errorf("the member's output is:\n%s", m.Output())
		}
		return nil
	})
}

func (c *growing) connect(m *joiner) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{m.endpoint}, Logger: zap.NewNop()})
	must(c.t, err)
	return client
}

// retry repeats a call at a member until it succeeds.
func (c *growing) retry(what string, m *joiner, call func(context.Context, *clientv3.Client) error) {
	c.t.Helper()
	client := c.connect(m)
	defer client.Close()
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	for err := call(ctx, client); err != nil; err = call(ctx, client) {
		if ctx.Err() != nil {
			c.t.Fatalf("waiting for %s: %v", what, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (c *growing) signal(signal syscall.Signal, members ...*joiner) {
	for _, m := range members {
		must(c.t, m.Signal(signal))
	}
}

func yesIf(ok bool) string {
	if ok {
		return "yes"
	}
	return "no"
}

// check returns the answer of one column of the table.
func (m *joiner) check(ctx context.Context, client *clientv3.Client, column string) string {
	switch column {
	case "READY=1 sent":
		for m.server != nil && !m.sentReady {
			message, err := m.next(time.Now().Add(checkMax / 10))
			if err != nil {
				break
			}
			m.sentReady = message == "READY=1"
		}
		return yesIf(m.sentReady)
	case "endpoint health": // the requests of etcdctl
		_, err := client.Get(ctx, "health")
		if err == nil {
			_, err = client.AlarmList(ctx)
		}
		return yesIf(err == nil)
	case "endpoint status":
		status, err := client.Status(ctx, m.endpoint)
		switch {
		case err != nil:
			return "no"
		case status.Header.MemberId != m.id:
			return "another member"
		case status.Leader == 0:
			return "no leader"
		case status.IsLearner:
			return "learner"
		}
		return "voter"
	case "ID in headers":
		resp, err := client.Get(ctx, "health", clientv3.WithSerializable())
		switch {
		case err != nil:
			return "no"
		case resp.Header.MemberId != m.id:
			return "another member"
		}
		return "own"
	case "gRPC health":
		resp, _ := healthpb.NewHealthClient(client.ActiveConnection()).Check(ctx, &healthpb.HealthCheckRequest{})
		return yesIf(resp.GetStatus() == healthpb.HealthCheckResponse_SERVING)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, m.endpoint+column, nil)
	if err != nil {
		return err.Error()
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return "no"
	}
	defer resp.Body.Close()
	return yesIf(resp.StatusCode == http.StatusOK)
}

// await waits until all checks of a member give the wanted answers at the same time.
func (c *growing) await(stage string, m *joiner, columns, want []string) {
	c.t.Helper()
	c.retry("the stage "+stage, m, func(ctx context.Context, _ *clientv3.Client) error {
		client := c.connect(m) // a new connection, like that of etcdctl
		defer client.Close()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), checkMax)
		defer cancel()
		got := make([]string, len(columns))
		var checks sync.WaitGroup
		for i, column := range columns {
			checks.Go(func() { got[i] = m.check(ctx, client, column) })
		}
		checks.Wait()
		if !slices.Equal(got, want) {
			return fmt.Errorf("\nchecks %q\ngot    %q\nwant   %q", columns, got, want)
		}
		return nil
	})
}

// readStages returns the rows of the manual's first table by their first cell. A cell "a (etcd: b)" depends on the program.
func readStages(t *testing.T, etcd bool) map[string][]string {
	_, table, _ := strings.Cut(read(t, "../../../docs/reference/member-checks.md"), "\n\n|")
	table, _, _ = strings.Cut(strings.ReplaceAll(table, "`", ""), "\n\n")
	rows := map[string][]string{}
	for line := range strings.Lines(table) {
		cells := strings.Split(strings.Trim(line, "| \n"), " | ")
		for i, cell := range cells {
			ours, theirs, differs := strings.Cut(strings.TrimSuffix(cell, ")"), " (etcd: ")
			cells[i] = ours
			if differs && etcd {
				cells[i] = theirs
			}
		}
		if len(cells) > 1 {
			rows[cells[0]] = cells[1:]
		}
	}
	return rows
}

func TestChecksDuringAMembersLife(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	walkThroughLife(t, readStages(t, false), program, "member")
}

func TestChecksDuringAnEtcdMembersLife(t *testing.T) {
	tier.Etcd.Require(t)
	t.Parallel()
	binaries := harness.NewBinaries(t.TempDir())
	binaries.Fetch = true
	etcd, err := binaries.Of(t.Context(), harness.Etcd37)
	must(t, err)
	walkThroughLife(t, readStages(t, true), etcd)
}

// walkThroughLife grows a cluster by a learner and by a voter, and compares each stage with its row.
func walkThroughLife(t *testing.T, rows map[string][]string, command ...string) {
	c := newGrowing(t, command...)
	first := c.members[0]
	columns := rows["Stage"]
	delete(rows, "Stage")
	reach := func(stage string, m *joiner) {
		t.Helper()
		c.await(stage, m, columns, rows[stage])
		delete(rows, stage)
	}

	learner := c.add(true)
	c.startHeld(learner)
	reach("copying as a learner", learner)
	c.links.held.Store(false)
	reach("learner", learner)
	c.retry("the promotion", first, func(ctx context.Context, client *clientv3.Client) error {
		_, err := client.MemberPromote(ctx, learner.id)
		return err
	})
	reach("promoted learner", learner)

	voter := c.add(false)
	reach("added, not started", voter)
	c.startHeld(voter)
	reach("copying", voter)
	voter.Kill()
	c.startHeld(voter)
	reach("restarted while copying", voter)
	c.links.held.Store(false)

	// A playbook stops the next member as soon as the new one is ready.
	voter.expect("READY=1")
	voter.sentReady = true
	c.signal(syscall.SIGSTOP, first)
	c.retry("a write without the first member", learner, func(ctx context.Context, client *clientv3.Client) error {
		_, err := client.Put(ctx, "k", "v")
		return err
	})
	reach("voter", voter)

	c.signal(syscall.SIGSTOP, learner)
	reach("cut off", voter)
	c.signal(syscall.SIGCONT, first, learner)
	c.retry("member remove", first, func(ctx context.Context, client *clientv3.Client) error {
		_, err := client.MemberRemove(ctx, voter.id)
		if errors.Is(err, rpctypes.ErrMemberNotFound) { // an earlier attempt has succeeded
			return nil
		}
		return err
	})
	reach("removed", voter)
	if len(rows) > 0 {
		t.Errorf("the test lacks the stages %v", rows)
	}
}

// The second member of a cluster extends its start timeout while it copies, and serves nothing, even to a valid user.
func TestNewVoterWithAuthWaitsForItsVote(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	c := newGrowing(t, program, "member", "--bcrypt-cost=4")
	c.write(transferValues)
	m := c.add(false)
	c.retry("auth", c.members[0], func(ctx context.Context, client *clientv3.Client) error {
		_, _ = client.UserAdd(ctx, "root", "secret") // AuthEnable fails without the user
		_, _ = client.UserGrantRole(ctx, "root", "root")
		_, err := client.AuthEnable(ctx)
		return err
	})
	c.startHeld(m)
	c.expectExtensionsDuringProgress(m.server)
	c.await("copying", m, []string{"/livez", "/readyz", "gRPC health"}, []string{"yes", "no", "no"})
	login := clientv3.Config{Endpoints: []string{m.endpoint}, Username: "root", Password: "secret", DialTimeout: checkMax, Logger: zap.NewNop()}
	client, err := clientv3.New(login)
	if err == nil {
		client.Close()
		t.Error("the member accepts a login before its vote")
	}
	if strings.Contains(m.Output(), "SERVING") || strings.Contains(m.Output(), "ready to serve") {
		t.Errorf("the member logs a line for start scripts before its vote:\n%s", m.Output())
	}
	c.links.held.Store(false)
	m.expect("READY=1")
	login.DialTimeout = patience
	client, err = clientv3.New(login)
	must(t, err)
	defer client.Close()
	status, err := client.Status(t.Context(), m.endpoint)
	if err != nil || status.IsLearner {
		t.Errorf("the member is ready with the status %v, %v", status, err)
	}
}

func TestHealingMemberServesButIsNotReady(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	c := newGrowing(t, program, "member", "--self-heal")
	var m *joiner
	for range 2 {
		m = c.plan("existing")
		c.start(m)
		m.expect("READY=1")
	}
	m.Kill()
	must(t, os.RemoveAll(filepath.Join(c.dir, m.name)))
	c.write(transferValues)
	c.startHeld(m)
	c.expectExtensionsDuringProgress(m.server)
	c.await("healing", m, []string{"READY=1 sent", "endpoint health", "/readyz"}, []string{"no", "yes", "no"})
	c.links.held.Store(false)
	m.expect("READY=1")
}

func TestSeparateDaemonsOfANewVoterWaitForItsVote(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	c := newGrowing(t, program, "member")
	c.write(transferValues)
	port := freePorts(t, 5)
	listen := ports.Loopback(port)
	store := ports.Loopback(port + 1)
	lease := ports.Loopback(port + 2)
	peerURL := "http://" + c.links.to(listen)
	seed := c.members[0].peerURL
	c.retry("member add", c.members[0], func(ctx context.Context, client *clientv3.Client) error {
		_, err := client.MemberAdd(ctx, []string{peerURL})
		return err
	})
	c.links.held.Store(true)
	consensusd := start(t, c.dir, program, "consensusd", "--listen="+listen, "--name=m1", "--data-dir=consensus", "--join",
		"--member=name=m0,peer="+seed, "--member=name=m1,peer="+peerURL+",store="+store+",lease="+lease)
	start(t, c.dir, program, "stored", "--listen="+store, "--data-dir=store", "--member-consensus="+listen).expect("READY=1")
	c.expectExtensionsDuringProgress(consensusd)
	start(t, c.dir, program, "gatewayd", "--client-listen="+ports.Loopback(port+3), "--consensus="+seed).expect("READY=1")
	bound := start(t, c.dir, program, "gatewayd", "--client-listen="+ports.Loopback(port+4), "--consensus="+seed, "--member=m1")
	c.expectExtensionsDuringProgress(bound)
	c.links.held.Store(false)
	consensusd.expect("READY=1")
	bound.expect("READY=1")
}

// A log that no leader has accepted may be a rolled-back one, which the member then replaces.
func TestSelfHealingConsensusdWithoutALeaderIsNotReady(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	c := newGrowing(t, program, "member", "--self-heal")
	first := c.members[0]
	second := c.plan("existing")
	c.start(second)
	second.expect("READY=1")
	first.Kill()
	second.Kill()
	for _, dir := range []string{"empty", filepath.Join(second.name, "consensus")} {
		s := start(t, c.dir, program, "consensusd", "--listen="+ports.Loopback(freePorts(t, 1)), "--self-heal", "--name=m1", "--data-dir="+dir,
			"--member=name=m0,peer="+first.peerURL, "--member=name=m1,peer="+second.peerURL)
		s.waitForOutput("msg=serving")
		message, err := s.next(time.Now().Add(checkMax))
		if err == nil {
			t.Errorf("%s: got %q", dir, message)
		}
		stop(s)
	}
}

// The store of a member whose consensusd is down follows the other members, so its index keeps growing.
func TestGatewayOfAFailedMemberLetsItsStartTimeOut(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	c := newGrowing(t, program, "member", "--self-heal")
	second := c.plan("existing")
	c.start(second)
	second.expect("READY=1")
	port := freePorts(t, 4)
	listen, store := ports.Loopback(port), ports.Loopback(port+1)
	seed := c.members[0].peerURL
	consensusd := start(t, c.dir, program, "consensusd", "--listen="+listen, "--name=m2", "--data-dir=consensus", "--self-heal",
		"--member=name=m0,peer="+seed, "--member=name=m2,peer=http://"+listen+",store="+store)
	start(t, c.dir, program, "stored", "--listen="+store, "--data-dir=store",
		"--member-consensus="+listen+","+strings.TrimPrefix(seed, "http://"))
	consensusd.expect("READY=1")
	consensusd.Kill()

	bound := &joiner{endpoint: "http://" + ports.Loopback(port+2)}
	bound.server = start(t, c.dir, program, "gatewayd", "--client-listen="+bound.endpoint, "--consensus="+seed, "--member=m2")
	for range extensionPause / time.Second {
		c.retry("a write", bound, func(ctx context.Context, client *clientv3.Client) error {
			_, err := client.Put(ctx, "k", "v")
			return err
		})
		message, err := bound.next(time.Now().Add(time.Second))
		if err == nil {
			t.Fatalf("got %q", message)
		}
	}
}
