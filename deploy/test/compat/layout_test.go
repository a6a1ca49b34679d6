package compat

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

// The deployment modes.
const (
	compact = "compact" // one process for each member
	split   = "split"   // one process for each daemon
	up      = "up"      // one process for three members, which the tests treat as one member
)

// layout describes a cluster. This file turns it into command lines that are valid for every release.
type layout struct {
	mode   string
	engine string // empty selects Badger
	size   int    // number of initial members
	// portable keeps TCP ports out of the data directory, so that another run can open it.
	portable bool
}

// member holds the processes and the addresses of one member.
type member struct {
	name      string
	processes []*process
	endpoint  string
	client    *clientv3.Client // of endpoint only

	peerURL                 string
	consensus, store, lease string            // addresses of the daemons
	http                    map[string]string // addresses of the HTTP listeners, by a name for each
}

func freeAddress(t *testing.T) string {
	t.Helper()
	port, err := ports.Free(1)
	must(t, err)
	return ports.Loopback(port)
}

// plan assigns the addresses and the command lines of the initial processes.
func (c *cluster) plan(t *testing.T) {
	t.Helper()
	c.engine = cmp.Or(c.engine, "badger")
	if c.mode == split {
		address := freeAddress(t)
		c.nats = &process{name: "nats", dir: c.dir, args: []string{"nats", "--listen=" + address}}
		c.natsURL = "nats://" + address
	}
	for range c.size {
		c.addMember(t)
	}
	for _, m := range c.members {
		c.planProcesses(t, m, false)
	}
}

// addMember assigns the addresses of another member.
func (c *cluster) addMember(t *testing.T) *member {
	t.Helper()
	m := &member{name: fmt.Sprint("m", len(c.members)+1), endpoint: freeAddress(t), consensus: freeAddress(t)}
	m.peerURL = "http://" + m.consensus
	switch {
	case c.portable && c.size > 1: // the peers meet at sockets in their working directory
		m.peerURL = "unix://c" + m.name
		m.consensus = "unix:c" + m.name
		m.store = "unix:s" + m.name
		m.lease = "unix:l" + m.name
	case c.mode != split:
		m.store, m.lease = m.consensus, m.consensus
	case c.portable:
		m.consensus, m.store, m.lease = "unix:c", "unix:s", "unix:l" // short, because socket paths are limited
	default:
		m.store, m.lease = freeAddress(t), freeAddress(t)
	}
	if c.portable && c.size == 1 {
		m.peerURL = "http://127.0.0.1:0" // a single member has no peer that would dial it
	}
	var err error
	m.client, err = clientv3.New(clientConfig(m.endpoint))
	must(t, err)
	t.Cleanup(func() { m.client.Close() })
	c.members = append(c.members, m)
	return m
}

// planProcesses assigns the command lines of a member. The members keep only a short tail of the Raft log. They compare
// their hashes frequently, except for a single member, which would hash all its keys for nobody.
func (c *cluster) planProcesses(t *testing.T, m *member, join bool) {
	t.Helper()
	add := func(name string, args ...string) {
		m.processes = append(m.processes, &process{name: name, dir: c.dir, args: args})
	}
	m.http = map[string]string{}
	listen := func(listener string) string {
		m.http[listener] = freeAddress(t)
		return m.http[listener]
	}
	var peers, seeds, members []string
	for _, o := range c.members {
		peers = append(peers, o.name+"="+o.peerURL)
		seeds = append(seeds, o.consensus)
		members = append(members, fmt.Sprintf("--member=name=%s,peer=%s,consensus=%s,store=%s,lease=%s", o.name, o.peerURL, o.consensus, o.store, o.lease))
	}
	hashInterval := "200ms"
	if c.size == 1 {
		hashInterval = "1h"
	}
	data := "--data-dir=data/" + m.name
	switch c.mode {
	case up:
		add("up", "up", data, "--engine="+c.engine, "--members=3", "--gateways=1", "--client-addr="+m.endpoint)
	case compact:
		state := "new"
		if join {
			state = "existing"
		}
		listenPeer := m.peerURL
		if c.portable && c.size == 1 {
			listenPeer = "http://" + m.consensus
		}
		m.http["member"] = m.endpoint
		add(m.name, "member", "--name="+m.name, data, "--engine="+c.engine,
			"--listen-client-urls=http://"+m.endpoint, "--advertise-client-urls=http://"+m.endpoint,
			"--listen-peer-urls="+listenPeer, "--initial-advertise-peer-urls="+m.peerURL,
			"--initial-cluster="+strings.Join(peers, ","), "--initial-cluster-state="+state,
			"--heartbeat-interval=50", "--election-timeout=500", "--snapshot-catchup-entries=10",
			"--corrupt-check-time="+hashInterval, "--bcrypt-cost=4", "--enable-pprof", "--metrics=extensive",
			"--listen-metrics-urls=http://"+listen("member-metrics"), "--console-listen="+listen("member-console"))
	case split:
		add("consensusd-"+m.name, append([]string{"consensusd", "--name=" + m.name, data + "/consensus", "--listen=" + m.consensus,
			fmt.Sprint("--join=", join), "--heartbeat-interval=50", "--election-timeout=500", "--log-tail-entries=10",
			"--metrics-listen=" + listen("consensusd")}, members...)...)
		add("stored-"+m.name, "stored", "--name="+m.name, data+"/store", "--engine="+c.engine, "--listen="+m.store,
			"--member-consensus="+m.consensus, "--nats="+c.natsURL, "--compare-interval=100ms", "--compare-keys-interval="+hashInterval,
			"--metrics-listen="+listen("stored"))
		add("leased-"+m.name, "leased", "--listen="+m.lease, "--consensus="+m.consensus, "--store="+m.store,
			"--seed="+strings.Join(seeds, ","), "--metrics-listen="+listen("leased"))
		m.http["gatewayd"] = m.endpoint
		add("gatewayd-"+m.name, "gatewayd", "--name="+m.name, "--member="+m.name, "--client-listen="+m.endpoint,
			"--consensus="+strings.Join(seeds, ","), "--nats="+c.natsURL, "--election-timeout=500ms",
			"--bcrypt-cost=4", "--enable-pprof", "--extensive-metrics",
			"--listen-metrics-urls="+listen("gatewayd-metrics"), "--console-listen="+listen("gatewayd-console"))
	default:
		t.Fatalf("unknown deployment mode %q", c.mode)
	}
}
