package allinone_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spf13/pflag"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/net/dns/dnsmessage"

	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

const domain = "quartet.example"

// dns is whom this process asks for names; "" is the machine's own.
var dns atomic.Value

// TestMain changes the resolver before anything uses it.
func TestMain(m *testing.M) {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
		if a, ok := dns.Load().(string); ok && a != "" {
			network, address = "udp", a
		}
		return (&net.Dialer{}).DialContext(ctx, network, address)
	}}
	os.Exit(m.Run())
}

// names answers questions of this process: the hosts of the domain are at 127.0.0.1, and the
// service is at the given ports, the first one's on host m1.
type names struct {
	service string
	ports   []int
}

func (n names) answer(query []byte) ([]byte, error) {
	var m dnsmessage.Message
	if err := m.Unpack(query); err != nil || len(m.Questions) != 1 {
		return nil, fmt.Errorf("%d questions: %w", len(m.Questions), err)
	}
	m.Response, m.Additionals = true, nil
	q := m.Questions[0]
	header := dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class, TTL: 1}
	switch asked := q.Name.String(); {
	case q.Type == dnsmessage.TypeSRV && asked == n.service+"."+domain+".":
		for i, port := range n.ports {
			host := dnsmessage.MustNewName(fmt.Sprintf("m%d.%s.", i+1, domain))
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.SRVResource{Port: uint16(port), Target: host}})
		}
	case q.Type == dnsmessage.TypeA && strings.HasPrefix(asked, "m"):
		m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AResource{A: [4]byte{127, 0, 0, 1}}})
	case q.Type == dnsmessage.TypeSRV:
		m.RCode = dnsmessage.RCodeNameError
	}
	return m.Pack()
}

// serve makes this process ask n until the test ends.
func (n names) serve(t *testing.T) {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		for buf := make([]byte, 1500); ; {
			size, from, err := conn.ReadFrom(buf)
			if err != nil { // closed
				return
			}
			reply, err := n.answer(buf[:size])
			if err == nil {
				_, err = conn.WriteTo(reply, from)
			}
			if err != nil && !errors.Is(err, net.ErrClosed) {
				t.Errorf("DNS: %v", err)
			}
		}
	})
	dns.Store(conn.LocalAddr().String())
	t.Cleanup(func() {
		dns.Store("")
		conn.Close()
		serving.Wait()
	})
}

// TestMembersFromDNS: members that know each other by SRV records alone are one cluster,
// and each has the name that it was given.
func TestMembersFromDNS(t *testing.T) {
	first, err := ports.Free(6)
	if err != nil {
		t.Fatal(err)
	}
	names{"_etcd-server-a._tcp", []int{first, first + 1, first + 2}}.serve(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	running, stop := context.WithCancel(t.Context())
	var members sync.WaitGroup
	defer members.Wait()
	defer stop()
	var all []*allinone.Member
	var endpoints []string
	for i := range 3 {
		fs := pflag.NewFlagSet("member", pflag.ContinueOnError)
		flags := etcdflags.Register(fs)
		endpoints = append(endpoints, ports.Loopback(first+3+i))
		if err := fs.Parse([]string{
			fmt.Sprintf("--name=named-%d", i+1), "--data-dir=" + filepath.Join(t.TempDir(), "data"), "--discovery-srv=" + domain, "--discovery-srv-name=a",
			"--listen-peer-urls=http://" + ports.Loopback(first+i), fmt.Sprintf("--initial-advertise-peer-urls=http://m%d.%s:%d", i+1, domain, first+i),
			"--listen-client-urls=http://" + endpoints[i], "--advertise-client-urls=http://" + endpoints[i],
		}); err != nil {
			t.Fatal(err)
		}
		config, err := flags.Config(nil)
		if err != nil {
			t.Fatal(err)
		}
		m, err := allinone.OpenMember(t.Context(), config, allinone.Options{}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		members.Go(func() {
			if err := m.Run(running); err != nil && running.Err() == nil {
				t.Errorf("member %d: %v", i+1, err)
			}
		})
		all = append(all, m)
	}
	for i, m := range all {
		if err := m.Ready(ctx); err != nil {
			t.Fatalf("member %d: %v", i+1, err)
		}
	}
	for _, ep := range endpoints {
		waitNames(t, ctx, ep, []string{"named-1", "named-2", "named-3"})
	}
}

func TestDNSThatNamesNobody(t *testing.T) {
	names{}.serve(t)
	for _, args := range [][]string{{"--discovery-srv=" + domain}, {"--discovery-srv=" + domain, "--initial-cluster=default=http://localhost:2380"}} {
		fs := pflag.NewFlagSet("member", pflag.ContinueOnError)
		flags := etcdflags.Register(fs)
		if err := fs.Parse(args); err != nil {
			t.Fatal(err)
		}
		if _, err := flags.Config(nil); err == nil || !strings.Contains(err.Error(), "--discovery-srv") {
			t.Errorf("%v: %v", args, err)
		}
	}
}

// TestDNSIsAskedForABeginningOnly: a member that knows the others starts without it.
func TestDNSIsAskedForABeginningOnly(t *testing.T) {
	names{}.serve(t)
	dir := t.TempDir()
	begun := filepath.Join(dir, "consensus", "BEGUN")
	if err := errors.Join(os.Mkdir(filepath.Dir(begun), 0o700), os.WriteFile(begun, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	fs := pflag.NewFlagSet("member", pflag.ContinueOnError)
	flags := etcdflags.Register(fs)
	if err := fs.Parse([]string{"--discovery-srv=" + domain, "--data-dir=" + dir}); err != nil {
		t.Fatal(err)
	}
	if c, err := flags.Config(nil); err != nil || len(c.Members) != 1 {
		t.Errorf("members %v, %v", c.Members, err)
	}
}

func waitNames(t *testing.T, ctx context.Context, endpoint string, want []string) {
	t.Helper()
	cl, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for {
		list, err := cl.MemberList(ctx)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, m := range list.Members {
			got = append(got, m.Name)
		}
		slices.Sort(got)
		if slices.Equal(got, want) {
			return
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			t.Fatalf("%s lists %v, want %v", endpoint, got, want)
		}
	}
}
