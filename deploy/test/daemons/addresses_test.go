package daemons

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/leased"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored"
)

// brokenAddress runs three members and a gateway with gRPC connections in memory. Member mN has the addresses cN:1, sN:1
// and lN:1. The seed lists also have old:1, which leads to c0:1.
type brokenAddress struct {
	// Until healed is set, the daemons in from are refused at the addresses that begin with addr. instead, if set, is the
	// address that they reach in its place, or "silent".
	from, addr, instead string
	healed              atomic.Bool
	// removed makes them be refused despite instead.
	removed atomic.Bool

	ports    map[string]*bufconn.Listener
	mu       sync.Mutex
	misled   []net.Conn
	messages strings.Builder
}

func (b *brokenAddress) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.messages.Write(line)
}

func (b *brokenAddress) logged(text string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Count(b.messages.String(), text)
}

func (b *brokenAddress) heal() {
	b.healed.Store(true)
	b.disconnect()
}

func (b *brokenAddress) disconnect() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, conn := range b.misled {
		conn.Close()
	}
}

func (b *brokenAddress) dialer(t *testing.T, name string) dial.Dialer {
	d := dial.NewGRPC(grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		switch {
		case b.healed.Load() || !strings.HasPrefix(addr, b.addr) || !strings.Contains(b.from, name):
			return cmp.Or(b.ports[addr], b.ports["c0:1"]).DialContext(ctx)
		case b.instead == "" || b.removed.Load():
			return nil, syscall.ECONNREFUSED
		case b.instead == "silent":
			<-ctx.Done()
			return nil, ctx.Err()
		}
		conn, err := b.ports[b.instead].DialContext(ctx)
		if err == nil {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.misled = append(b.misled, conn)
		}
		return conn, err
	}))
	t.Cleanup(func() { d.Close() })
	return d
}

func (b *brokenAddress) start(t *testing.T) *gateway {
	skipIfShort(t)
	log := slog.New(slog.NewTextHandler(b, nil))
	b.ports = map[string]*bufconn.Listener{}
	var members []consensusd.Member
	for i := range 3 {
		m := consensusd.Member{Name: fmt.Sprint("m", i), Consensus: fmt.Sprintf("c%d:1", i), Store: fmt.Sprintf("s%d:1", i), Lease: fmt.Sprintf("l%d:1", i)}
		m.PeerURLs = []string{"http://" + m.Consensus}
		members = append(members, m)
		for _, addr := range []string{m.Consensus, m.Store, m.Lease} {
			b.ports[addr] = bufconn.Listen(1 << 16)
		}
	}
	serve := func(addr string, s daemon.Service, err error) {
		check(t, err)
		server := daemon.NewServer()
		s.Register(server)
		go server.Serve(b.ports[addr])
		t.Cleanup(server.Stop)
		run(t, s.Run)
	}
	for _, m := range members {
		c := assembly.DefaultConfig(t.TempDir())
		c.Consensus.Name, c.Consensus.Members, c.Consensus.SegmentBytes, c.Store.Engine = m.Name, members, 1<<20, stored.EngineMemory
		c.Locate(assembly.Location{Name: m.Name, Consensus: m.Consensus, Store: m.Store})
		c.Lease.Seeds = []string{"old:1"}
		consensus, err := consensusd.New(c.Consensus, consensusd.Deps{
			Log: log, Metrics: prometheus.NewRegistry(), Dialer: b.dialer(t, "consensusd "+m.Name), FS: unsyncedFS{filesys.OS()},
		})
		serve(m.Consensus, consensus, err)
		store, err := stored.New(c.Store, stored.Deps{Log: log, Dialer: b.dialer(t, "stored "+m.Name)})
		serve(m.Store, store, err)
		lessor, err := leased.New(c.Lease, leased.Deps{Log: log, Dialer: b.dialer(t, "leased "+m.Name)})
		serve(m.Lease, lessor, err)
	}
	g, c := &gateway{memory: bufconn.Listen(1 << 16)}, gatewayd.DefaultConfig()
	c.Name, c.ClientListen, c.Consensus = "g", []string{"127.0.0.1:0"}, []string{"old:1"}
	if b.addr != "old:1" || b.instead != "s0:1" { // in that case the gateway has no other seed
		c.Consensus = append(c.Consensus, "c1:1", "user:secret@c2:1")
	}
	var err error
	g.Gatewayd, err = gatewayd.New(c, gatewayd.Deps{Log: log, Dialer: b.dialer(t, "gatewayd g"), Network: g})
	check(t, err)
	run(t, g.Run)
	return g
}

func (g *gateway) unreachable(t *testing.T) (details []string) {
	time.Sleep(time.Second) // an overview is too expensive for the pace of eventually
	summary, err := gatewaypb.NewOverviewClient(g.conn(t)).Get(testContext(t), &gatewaypb.GetRequest{})
	check(t, err)
	for _, f := range summary.Findings {
		if diagnosis.Unreachable.Is(f) {
			details = append(details, f.Detail)
		}
	}
	return details
}

func TestUnreachableAddressIsNamedWithItsOrigin(t *testing.T) {
	const refused, byMember = "connection refused", " (set by its consensusd's --member)"
	for _, row := range []struct{ from, addr, instead, origin, err string }{
		{"gatewayd g", "old:1", "", "--consensus", refused},
		{"gatewayd g", "user:secret@c2:1", "", "--consensus", "the address of a daemon cannot have a password"},
		{"gatewayd g", "s1:1", "silent", "store= of member m1" + byMember, "context deadline exceeded"},
		{"gatewayd g, leased m0", "l2:1", "s2:1", "lease= of member m2" + byMember, "the server at this address is no leased"},
		{"leased m1", "old:1", "", "--seed", refused},
		{"leased m1", "c1:1", "", "--consensus", refused},
		{"leased m1", "s1:1", "c1:1", "--store", "the server at this address is no stored"},
		{"stored m2", "c2:1", "", "--member-consensus", refused},
		{"consensusd m0", "c2:1", "", "the peer URL of member m2 (set by --initial-cluster, --member, or etcdctl member add or update)", refused},
	} {
		t.Run(row.from+" to "+row.addr, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := &brokenAddress{from: row.from, addr: row.addr, instead: row.instead}
				g, addr := b.start(t), strings.Replace(row.addr, "secret", "xxxxx", 1)
				first, second, several := strings.Cut(row.from, ", ")
				want := fmt.Sprintf("%s cannot reach %s, which comes from %s: %s", first, addr, row.origin, row.err)
				if several {
					want += "; it is also unreachable from " + second
				}
				eventually(t, "the only finding is: "+want, func() bool { return slices.Equal(g.unreachable(t), []string{want}) })
				b.heal()
				eventually(t, "the finding has disappeared", func() bool { return g.unreachable(t) == nil })
				daemons := strings.Count(row.from, ",") + 1
				if b.logged(`cannot reach an address; retrying" addr=`+addr+" from=") != daemons || b.logged(`reachable again" addr=`+addr) != daemons {
					t.Errorf("each daemon must log the failure and the recovery once:\n%s", &b.messages)
				}
			})
		})
	}
}

func TestSeedOfARemovedMemberIsNoFinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &brokenAddress{from: "gatewayd g, leased m1", addr: "old:1", instead: "c0:1"}
		g := b.start(t)
		time.Sleep(10 * time.Second)
		b.removed.Store(true)
		b.disconnect()
		time.Sleep(30 * time.Second)
		if got := g.unreachable(t); got != nil || b.logged("cannot reach an address") > 0 {
			t.Errorf("the findings are %q, and the log is:\n%s", got, &b.messages)
		}
	})
}

func TestFailingProbesNameTheUnreachableAddress(t *testing.T) {
	for want, b := range map[string]*brokenAddress{
		"cannot reach old:1, which comes from --consensus": {from: "gatewayd g", addr: "old:1", instead: "s0:1"},
		"cannot reach s1:1, which comes from store=":       {from: "gatewayd g", addr: "s"},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := b.start(t)
			for _, path := range []string{"/health", "/readyz"} {
				eventually(t, path+" says: "+want, func() bool {
					time.Sleep(time.Second)
					_, body := g.get(t, path)
					return strings.Contains(body, want)
				})
			}
			b.heal()
			eventually(t, "/health passes", func() bool { return g.passes(t, "/health") })
		})
	}
}
