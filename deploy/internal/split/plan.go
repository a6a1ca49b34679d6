package split

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strings"

	"github.com/quartet-kv/quartet/services/lib/certs"
	"github.com/quartet-kv/quartet/services/lib/daemon"
)

// Config of a split cluster.
type Config struct {
	Members int
	// ClientAddrs has one address for each gateway.
	ClientAddrs []string
	// ConsoleAddr is where the first gateway shows the cluster; empty is nowhere.
	ConsoleAddr string
	DataDir     string // absolute
	Engine      string // that of stored.Config
	LogLevel    string
	// LogFormat is the --log-format of every process; empty is text.
	LogFormat string
	// TLS lets the daemons prove to each other who they are, with certificates that
	// are made in the data directory.
	TLS bool
	Log *slog.Logger
	// Flags are further flags for the processes, by the daemon's name, such as "stored".
	Flags map[string][]string
	// Host, for Plan, is the address of the machine that a process will be on; nil has
	// all on the loopback.
	Host func(process string) string
}

// Plan is the cluster as the command lines of program, in the order of their start,
// for whoever starts the processes himself.
func Plan(c Config, program string) ([]Row, error) {
	processes, err := c.plan(make(addresses))
	if err != nil {
		return nil, err
	}
	rows := make([]Row, len(processes))
	for i, p := range processes {
		rows[i] = p.row(program)
	}
	return rows, nil
}

// New plans the cluster and returns what runs it until its context ends.
func New(c Config) (func(context.Context) error, error) {
	rows, err := ReadTable(c.DataDir)
	if err != nil {
		return nil, err
	}
	for _, r := range rows {
		if !ends(r) {
			return nil, fmt.Errorf("%s is still running as process %d (%s): stop it first", r.Name, r.PID, filepath.Join(c.DataDir, TableName))
		}
	}
	addrs, err := readAddresses(c.DataDir, rows)
	if err != nil {
		return nil, err
	}
	if c.TLS {
		if err := c.makeCertificates(); err != nil {
			return nil, err
		}
	}
	processes, err := c.plan(addrs)
	if err != nil {
		return nil, err
	}
	if err := addrs.write(c.DataDir); err != nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		return supervise(ctx, c.DataDir, c.Log, processes)
	}, nil
}

// certificate names the files of a kind of daemon, or of NATS.
func (c Config) certificate(kind string) []string {
	file := func(name string) string { return filepath.Join(c.DataDir, "certs", name) }
	return []string{"--tls-cert=" + file(kind+".crt"), "--tls-key=" + file(kind+".key"), "--tls-ca=" + file("ca.crt")}
}

// makeCertificates makes them, one for each kind.
func (c Config) makeCertificates() error {
	dir := filepath.Join(c.DataDir, "certs")
	if err := certs.DiscardIncomplete(filepath.Join(dir, "ca.crt"), filepath.Join(dir, "ca.key")); err != nil {
		return err
	}
	authority, err := certs.Open(dir)
	if err != nil {
		return err
	}
	for _, kind := range []string{daemon.RoleConsensusd, daemon.RoleStored, daemon.RoleLeased, daemon.RoleGatewayd, "nats"} {
		if _, err := authority.Issue(certs.Request{File: kind, CommonName: kind, Roles: []string{kind}, Hosts: []string{"127.0.0.1"}}); err != nil {
			return err
		}
	}
	return nil
}

// plan is the cluster as command lines, in the order of their start.
func (c Config) plan(addrs addresses) ([]process, error) {
	var all []process
	var failed error
	addr := func(name string) string {
		a, err := addrs.of(name)
		if err != nil && failed == nil {
			failed = fmt.Errorf("address of %s: %w", name, err)
		}
		if c.Host != nil {
			_, port, _ := net.SplitHostPort(a)
			a = net.JoinHostPort(c.Host(name), port)
		}
		return a
	}
	add := func(name, addr string, args ...string) {
		args = append(args, c.Flags[args[0]]...)
		if c.LogFormat != "" && c.LogFormat != daemon.LogText {
			args = append(args, "--log-format="+c.LogFormat)
		}
		if c.TLS {
			args = append(args, c.certificate(args[0])...)
		}
		all = append(all, process{name: name, addr: addr, args: args})
	}
	bus := "nats://" + addr("nats")
	add("nats", addr("nats"), "nats", "--listen="+addr("nats"))

	var members, seeds []string
	for i := 1; i <= c.Members; i++ {
		consensus := addr(fmt.Sprintf("consensusd-%d", i))
		seeds = append(seeds, consensus)
		members = append(members, fmt.Sprintf("--member=name=m%d,peer=http://%s,store=%s,lease=%s",
			i, consensus, addr(fmt.Sprintf("stored-%d", i)), addr(fmt.Sprintf("leased-%d", i))))
	}
	if c.Members > 1 { // a single member has no peer to heal from
		members = append(members, "--self-heal")
	}
	start := func(kind string, i int, args ...string) {
		name := fmt.Sprintf("%s-%d", kind, i)
		args = append([]string{kind, "--listen=" + addr(name), "--log-level=" + c.LogLevel}, args...)
		add(name, addr(name), args...)
	}
	dir := func(kind string, i int) string {
		return "--data-dir=" + filepath.Join(c.DataDir, fmt.Sprintf("m%d", i), kind)
	}
	for i := 1; i <= c.Members; i++ {
		start("consensusd", i, append([]string{fmt.Sprintf("--name=m%d", i), dir("consensus", i)}, members...)...)
	}
	for i := 1; i <= c.Members; i++ {
		start("stored", i, dir("store", i), fmt.Sprintf("--name=stored-%d", i), "--member-consensus="+seeds[i-1], "--engine="+c.Engine, "--nats="+bus)
	}
	for i := 1; i <= c.Members; i++ {
		start("leased", i, "--consensus="+seeds[i-1], "--store="+addr(fmt.Sprintf("stored-%d", i)), "--seed="+strings.Join(seeds, ","))
	}
	for i, client := range c.ClientAddrs {
		name := fmt.Sprintf("gatewayd-%d", i+1)
		args := []string{"gatewayd", "--log-level=" + c.LogLevel, "--name=" + name,
			"--client-listen=" + client, fmt.Sprintf("--member=m%d", i%c.Members+1), "--consensus=" + strings.Join(seeds, ","), "--nats=" + bus}
		if i == 0 && c.ConsoleAddr != "" {
			args = append(args, "--console-listen="+c.ConsoleAddr)
		}
		add(name, client, args...)
	}
	return all, failed
}
