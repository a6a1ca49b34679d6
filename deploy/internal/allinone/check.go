package allinone

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/services/lib/socket"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// CheckMember reports every reason why a member cannot start that is visible without opening its log and
// store or contacting other members. It reads etcd's files if a start would import them, and leaves no file behind.
// It does not check whether ports or the data
// directory are in use, because the process that the member replaces may still be running.
func CheckMember(c etcdflags.Config, o Options) error {
	const self = "local" // no daemon is dialed
	config := (&member{Config: c, Options: o}).config()
	config.Locate(assembly.Location{Name: c.Name, Consensus: self, Store: self})
	consensus := config.Consensus
	var join error
	if consensus.Join && !consensus.SelfHeal && len(consensus.Members) < 2 {
		// consensusd would name its own flags.
		consensus.Join = false
		join = errors.New("--initial-cluster-state=existing: there is no member to join; " +
			"list the running members in --initial-cluster, or use --initial-cluster-state=new to bootstrap a cluster")
	}
	dataDir := checkWritable(c.DataDir)
	if dataDir == nil {
		dataDir = checkDataDir(c, o)
	}
	store := config.Store.Validate()
	if store == nil && dataDir == nil {
		_, _, store = config.Store.ChooseEngine()
	}
	return c.Origins.Explain(errors.Join(dataDir, join, consensus.Validate(), store, config.Lease.Validate(), config.Gateway.Validate(),
		checkPeerTLS(c), checkListeners(c)))
}

// checkWritable checks that the data directory can be written, or created if it is missing.
func checkWritable(dataDir string) error {
	dir := dataDir
	info, err := os.Stat(dir)
	for errors.Is(err, fs.ErrNotExist) && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
		info, err = os.Stat(dir)
	}
	switch {
	case err != nil:
		return fmt.Errorf("--data-dir=%s: %w", dataDir, err)
	case !info.IsDir():
		return fmt.Errorf("--data-dir=%s: %s is not a directory", dataDir, dir)
	}
	err = checkCreate(dir)
	if err != nil {
		return fmt.Errorf("--data-dir=%s: user %d cannot write to %s: %w", dataDir, os.Getuid(), dir, err)
	}
	return nil
}

// checkCreate checks that the process can create files in dir. A refusal by access(2) is confirmed with a temporary
// file, because that call ignores the capabilities of users other than root, and some mounts do not implement it.
func checkCreate(dir string) error {
	if unix.Access(dir, unix.W_OK|unix.X_OK) == nil {
		return nil
	}
	probe, err := os.CreateTemp(dir, ".quartet-probe-")
	if err != nil {
		return errors.Unwrap(err)
	}
	return errors.Join(probe.Close(), os.Remove(probe.Name()))
}

// checkPeerTLS reads the certificate files for traffic between members. As in release 0.1.0, the files may be
// missing if no peer listener uses TLS.
func checkPeerTLS(c etcdflags.Config) error {
	usesTLS := func(addr string) bool { return c.PeerListenerTLS(addr) != nil }
	if !slices.ContainsFunc(c.ListenPeer, usesTLS) || c.PeerTLS.Empty() {
		return nil
	}
	_, _, err := trust.ServerConfig(*c.PeerTLS, slog.Default())
	if err != nil {
		return fmt.Errorf("TLS for peers (--peer-cert-file, --peer-key-file, --peer-trusted-ca-file): %w", err)
	}
	return nil
}

// listener is an address that a flag makes the member listen on.
type listener struct{ flag, addr string }

// listenersOf returns every address that the member listens on.
func listenersOf(c etcdflags.Config) (all []listener) {
	add := func(flag string, urls []string) {
		for _, addr := range urls {
			if scheme, rest, isURL := strings.Cut(addr, "://"); strings.HasPrefix(scheme, "unix") && isURL {
				addr = "unix:" + rest
			} else if isURL {
				addr = etcdflags.Address(addr)
			}
			// One flag may give an address twice, with http and with https.
			if l := (listener{flag, addr}); !slices.Contains(all, l) {
				all = append(all, l)
			}
		}
	}
	add("listen-peer-urls", c.ListenPeer)
	add("listen-client-urls", c.Gateway.ClientListen)
	add("listen-client-http-urls", c.Gateway.ClientHTTPListen)
	add("listen-metrics-urls", c.Gateway.MetricsListen)
	add("console-listen", c.Gateway.ConsoleListen)
	return all
}

// checkListenersFree briefly listens on every address. A first start fixes the membership, so it must
// fail before it writes data if the operator has to choose other ports. etcd also listens first.
func checkListenersFree(c etcdflags.Config) error {
	for _, l := range listenersOf(c) {
		lis, err := socket.Listen(l.addr)
		if err == nil {
			err = lis.Close()
		}
		if err != nil {
			return fmt.Errorf("--%s: %w", l.flag, err)
		}
	}
	return nil
}

// checkListeners checks that this machine has every listen address, and that no two of them collide.
func checkListeners(c etcdflags.Config) error {
	all := listenersOf(c)
	var problems []error
	for i, l := range all {
		if err := checkListenAddress(l.addr); err != nil {
			problems = append(problems, fmt.Errorf("--%s: cannot listen on %s: %w", l.flag, l.addr, err))
		} else if j := slices.IndexFunc(all[:i], func(other listener) bool { return collide(l.addr, other.addr) }); j >= 0 {
			problems = append(problems, fmt.Errorf("--%s: %s collides with %s of --%s; use different ports", l.flag, l.addr, all[j].addr, all[j].flag))
		}
	}
	return errors.Join(problems...)
}

// checkListenAddress briefly listens on a free port of a TCP address's host. For a Unix socket it
// checks the directory.
func checkListenAddress(addr string) error {
	if path, ok := strings.CutPrefix(addr, "unix:"); ok {
		if strings.HasPrefix(path, "@") { // an abstract socket has no directory
			return nil
		}
		return checkCreate(filepath.Dir(path))
	}
	tcp, err := net.ResolveTCPAddr("tcp", addr)
	if err != nil || tcp.IP == nil || tcp.IP.IsUnspecified() {
		return err
	}
	tcp.Port = 0
	l, err := net.ListenTCP("tcp", tcp)
	if err != nil {
		return errors.Unwrap(err) // without port 0
	}
	return l.Close()
}

// collide reports whether listening on one address makes the other unavailable.
func collide(a, b string) bool {
	if strings.HasPrefix(a, "unix:") || strings.HasPrefix(b, "unix:") {
		return a == b
	}
	x, errX := net.ResolveTCPAddr("tcp", a)
	y, errY := net.ResolveTCPAddr("tcp", b)
	if errX != nil || errY != nil {
		return false // checkListenAddress reports it
	}
	wildcard := func(ip net.IP) bool { return ip == nil || ip.IsUnspecified() }
	return x.Port == y.Port && x.Port != 0 && (x.IP.Equal(y.IP) || wildcard(x.IP) || wildcard(y.IP))
}
