package allinone_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/certs"
)

// peerTestTimeout bounds one test of this file.
const peerTestTimeout = 2 * time.Minute

// testMember is a member in this process that can be restarted with other flags.
type testMember struct {
	t               *testing.T
	ctx             context.Context
	name, dir       string
	client          string // address
	peer, otherPeer string // addresses
	urls            string // the peer URLs to listen on
	warnings        warningLog
	member          *allinone.Member
	stop            func()
}

// warningLog collects a member's warnings and errors.
type warningLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (w *warningLog) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(p)
}

func (w *warningLog) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.String()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newTestMembers returns stopped members with one http peer URL each.
func newTestMembers(t *testing.T, n int) (members []*testMember) {
	t.Helper()
	first, err := ports.Free(3 * n)
	check(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), peerTestTimeout)
	t.Cleanup(cancel)
	for i := range n {
		m := &testMember{
			t: t, ctx: ctx, name: fmt.Sprintf("m%d", i+1), dir: filepath.Join(t.TempDir(), "data"), stop: func() {},
			client: ports.Loopback(first + 3*i), peer: ports.Loopback(first + 3*i + 1), otherPeer: ports.Loopback(first + 3*i + 2),
		}
		m.urls = "http://" + m.peer
		t.Cleanup(func() {
			m.stop()
			if t.Failed() {
				t.Logf("warnings of %s:\n%s", m.name, &m.warnings)
			}
		})
		members = append(members, m)
	}
	return members
}

// parse returns the member's configuration. Later flags override earlier ones.
func (m *testMember) parse(flags ...string) (etcdflags.Config, error) {
	m.t.Helper()
	fs := pflag.NewFlagSet("member", pflag.ContinueOnError)
	parser := etcdflags.Register(fs)
	check(m.t, fs.Parse(append([]string{
		"--name=" + m.name, "--data-dir=" + m.dir, "--listen-peer-urls=" + m.urls,
		"--listen-client-urls=http://" + m.client, "--advertise-client-urls=http://" + m.client,
	}, flags...)))
	return parser.Config(nil)
}

// start starts the member with the flags of parse.
func (m *testMember) start(flags ...string) {
	m.t.Helper()
	config, err := m.parse(flags...)
	check(m.t, err)
	log := slog.New(slog.NewTextHandler(&m.warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
	member, err := allinone.OpenMember(m.t.Context(), config, allinone.Options{}, log)
	check(m.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := member.Run(ctx); err != nil && ctx.Err() == nil {
			m.t.Errorf("member at %s: %v", m.client, err)
		}
	})
	m.member, m.stop = member, func() { cancel(); running.Wait() }
}

func initialCluster(members ...*testMember) string {
	var rows []string
	for _, m := range members {
		for u := range strings.SplitSeq(m.urls, ",") {
			rows = append(rows, m.name+"="+u)
		}
	}
	return "--initial-cluster=" + strings.Join(rows, ",")
}

func bootstrap(members []*testMember, flags ...string) {
	for _, m := range members {
		m.start(append([]string{initialCluster(members...), "--initial-advertise-peer-urls=" + m.urls}, flags...)...)
	}
	serve(members...)
}

func (m *testMember) connect() *clientv3.Client {
	m.t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{m.client}, Logger: zap.NewNop()})
	check(m.t, err)
	m.t.Cleanup(func() { c.Close() })
	return c
}

func (m *testMember) eventually(what string, done func() bool) {
	m.t.Helper()
	for !done() {
		select {
		case <-time.After(20 * time.Millisecond):
		case <-m.ctx.Done():
			m.t.Fatalf("%s: timed out waiting for %s", m.name, what)
		}
	}
}

// serve waits until each member can grant and renew a lease, which needs all daemons of the leader.
func serve(members ...*testMember) {
	for _, m := range members {
		check(m.t, m.member.Ready(m.ctx))
		c := m.connect()
		m.eventually("a renewed lease", func() bool {
			lease, err := c.Grant(m.ctx, 600)
			if err == nil {
				_, err = c.KeepAliveOnce(m.ctx, lease.ID)
			}
			return err == nil
		})
	}
}

func (m *testMember) id() uint64 {
	m.t.Helper()
	status, err := m.connect().Status(m.ctx, m.client)
	check(m.t, err)
	return status.Header.MemberId
}

// update changes the peer URLs of a member through m.
func (m *testMember) update(id uint64, urls string) {
	m.t.Helper()
	_, err := m.connect().MemberUpdate(m.ctx, id, strings.Split(urls, ","))
	check(m.t, err)
}

// lead makes m the leader.
func (m *testMember) lead(members []*testMember) {
	m.t.Helper()
	id := m.id()
	m.eventually("leadership", func() bool {
		return slices.ContainsFunc(members, func(o *testMember) bool {
			_, err := o.connect().MoveLeader(m.ctx, id)
			return err == nil
		})
	})
}

// issue returns the flags for a new peer certificate from the CA in dir.
func issue(t *testing.T, dir, name string, hosts ...string) []string {
	t.Helper()
	ca, err := certs.Open(dir)
	check(t, err)
	_, err = ca.Issue(certs.Request{File: name, CommonName: name, Hosts: hosts})
	check(t, err)
	return []string{
		"--peer-cert-file=" + filepath.Join(dir, name+".crt"), "--peer-key-file=" + filepath.Join(dir, name+".key"),
		"--peer-trusted-ca-file=" + filepath.Join(dir, "ca.crt"),
	}
}

func TestFirstStartFlagsAreIgnoredWithData(t *testing.T) {
	t.Parallel()
	members := newTestMembers(t, 1)
	// On a busy machine, any request can exceed the default thresholds.
	thresholds := []string{"--warning-apply-duration=1h", "--warning-unary-request-duration=1h"}
	bootstrap(members, thresholds...)
	m := members[0]
	id := m.id()
	for _, flags := range [][]string{
		{"--name=renamed"},
		{"--initial-cluster=other=http://" + m.otherPeer, "--initial-cluster-token=other"},
		{"--initial-cluster=garbage", "--initial-cluster-state=existing"},
		{"--initial-cluster=m1=https://" + m.otherPeer, "--initial-advertise-peer-urls=unix://elsewhere:1"},
	} {
		m.stop()
		m.start(slices.Concat(flags, thresholds)...)
		serve(m)
		c, name := m.connect(), m.name
		if flags[0] == "--name=renamed" {
			name = "renamed"
		}
		m.eventually(fmt.Sprint("the member list after a start with ", flags), func() bool {
			list, err := c.MemberList(m.ctx)
			check(t, err)
			row := list.Members[0]
			return len(list.Members) == 1 && row.ID == id && row.Name == name && slices.Equal(row.PeerURLs, []string{m.urls})
		})
	}
	if text := m.warnings.String(); text != "" {
		t.Errorf("normal starts and stops logged warnings:\n%s", text)
	}
}

func TestMembersMayShareAName(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	members := newTestMembers(t, 2)
	bootstrap(members)
	clients := map[uint64][]string{}
	for _, m := range members {
		clients[m.id()] = []string{"http://" + m.client}
	}
	for range 2 { // the first restart renames, the second finds the name in the log
		for _, m := range members {
			m.stop()
		}
		for _, m := range members {
			m.start("--name=same")
		}
		serve(members...)
		for _, m := range members {
			c := m.connect()
			m.eventually("each member's name and client URL", func() bool {
				list, err := c.MemberList(m.ctx)
				check(t, err)
				return !slices.ContainsFunc(list.Members, func(row *etcdserverpb.Member) bool {
					return row.Name != "same" || !slices.Equal(row.ClientURLs, clients[row.ID])
				})
			})
		}
	}
}

func TestMembersMoveToTLSAndBackOneAtATime(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	members := newTestMembers(t, 3)
	tls := issue(t, t.TempDir(), "peer", "127.0.0.1")
	bootstrap(members, tls...)
	for _, scheme := range []string{"https://", "http://"} {
		for _, m := range members {
			m.urls = scheme + m.peer
			m.update(m.id(), m.urls)
			serve(members...) // the established connections remain
			m.stop()
			m.start(tls...)
			m.lead(members)
			serve(members...)
		}
	}
}

func TestPeerURLsChangeWhileAMemberIsDown(t *testing.T) {
	t.Parallel()
	members := newTestMembers(t, 3)
	bootstrap(members)
	down, moved, other := members[0], members[1], members[2]
	downID := down.id()
	down.stop()
	// The member that is down misses its own new URL, and that of the leader it will return to.
	down.urls, moved.urls = "http://"+down.otherPeer, "http://"+moved.otherPeer
	serve(other)
	other.update(downID, down.urls)
	other.update(moved.id(), moved.urls)
	moved.stop()
	moved.start()
	moved.lead(members[1:])
	down.start("--initial-advertise-peer-urls=http://" + down.peer)
	serve(members...)
	down.lead(members)
	serve(members...)
}

func TestEachPeerURLHasItsOwnScheme(t *testing.T) {
	t.Chdir(t.TempDir())
	sockets, err := os.MkdirTemp("", "peer") // t.TempDir can be too long for a socket path
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(sockets) })
	members := newTestMembers(t, 3)
	tls := issue(t, t.TempDir(), "peer", "127.0.0.1", "localhost")
	members[0].urls = "unix://localhost:1234"
	members[1].urls = "unixs://" + filepath.Join(sockets, "m2")
	// The first URL of this member reaches its TLS listener without TLS, and the second reaches nothing.
	last := members[2]
	last.urls = "http://" + last.peer + ",https://" + last.otherPeer + ",https://" + last.peer
	for _, m := range members {
		flags := append([]string{initialCluster(members...), "--initial-advertise-peer-urls=" + m.urls}, tls...)
		if m == last {
			flags = append(flags, "--listen-peer-urls=https://"+m.peer)
		}
		m.start(flags...)
	}
	serve(members...)
	for _, m := range members {
		m.lead(members)
		serve(members...)
	}
}

func TestURLThatReachesAnotherMemberIsSkipped(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	all := newTestMembers(t, 3)
	stranger, members := all[0], all[1:]
	bootstrap(all[:1])
	listen := members[1].urls
	members[1].urls = stranger.urls + "," + listen // the stranger's URL sorts first
	members[0].start(initialCluster(members...), "--initial-advertise-peer-urls="+members[0].urls)
	members[1].start(initialCluster(members...), "--initial-advertise-peer-urls="+members[1].urls, "--listen-peer-urls="+listen)
	serve(members...)
	members[1].lead(members)
	serve(members...)
}

func TestHostNamesAreResolvedForComparison(t *testing.T) {
	names{}.serve(t)
	members := newTestMembers(t, 2)
	byName := func(m *testMember) string { return strings.Replace(m.urls, "127.0.0.1", m.name+"."+domain, 1) }
	first, second := members[0], members[1]
	first.start(initialCluster(first), "--initial-advertise-peer-urls="+byName(first))
	serve(first)
	added, err := first.connect().MemberAdd(first.ctx, []string{byName(second)})
	check(t, err)
	second.start(initialCluster(members...), "--initial-cluster-state=existing")
	serve(second)
	if id := second.id(); id != added.Member.ID {
		t.Errorf("joined as %x, want %x", id, added.Member.ID)
	}
}

func TestRefusedCertificateIsLoggedOnBothSides(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		host, flag, cause string
	}{
		"common name":    {"127.0.0.1", "--peer-cert-allowed-cn=m1", "client certificate authentication failed"},
		"source address": {"127.0.0.2", "--peer-client-cert-auth", "not valid for its address"},
	} {
		t.Run(name, func(t *testing.T) {
			members, ca := newTestMembers(t, 2), t.TempDir()
			for _, m := range members {
				m.urls = "https://" + m.peer
			}
			server, caller := members[0], members[1]
			server.start(append(issue(t, ca, "m1", "127.0.0.1"), initialCluster(members...), "--initial-advertise-peer-urls="+server.urls, c.flag)...)
			caller.start(append(issue(t, ca, "m2", c.host), initialCluster(members...), "--initial-advertise-peer-urls="+caller.urls)...)
			server.eventually("the cause", func() bool { return strings.Contains(server.warnings.String(), c.cause) })
			caller.eventually("the alert", func() bool {
				return strings.Contains(caller.warnings.String(), server.urls+` err="remote error: tls: bad certificate`)
			})
		})
	}
}

func TestTruncatedAutoTLSKeyIsReplaced(t *testing.T) {
	members := newTestMembers(t, 1)
	m := members[0]
	m.urls = "https://" + m.peer
	bootstrap(members, "--peer-auto-tls")
	m.stop()
	check(t, os.Truncate(filepath.Join(m.dir, "fixtures", "peer", "key.pem"), 20))
	m.start("--peer-auto-tls")
	serve(m)
}

func TestOnlyALastingLossOfQuorumIsAWarning(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	members := newTestMembers(t, 3)
	bootstrap(members)
	last := members[2]
	last.lead(members)
	c := last.connect()
	members[0].stop()
	members[1].stop()
	last.eventually("the loss of leadership", func() bool {
		status, err := c.Status(last.ctx, last.client)
		return err == nil && status.Leader == 0
	})
	if text := last.warnings.String(); strings.Contains(text, "raft:") {
		t.Errorf("stopping the other members logged:\n%s", text)
	}
	last.eventually("the warning", func() bool { return strings.Contains(last.warnings.String(), "cannot reach a quorum") })
}
