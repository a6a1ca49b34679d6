package etcdflags

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"go.etcd.io/etcd/pkg/v3/netutil"
)

// defaultCluster is etcd's default for --initial-cluster, which sample files spell out.
const defaultCluster = "default=http://localhost:2380"

// addresses reads the member's name, directories and URLs.
func (c *Config) addresses() (problems []error) {
	v := c.values
	c.DataDir, c.WALDir = cmp.Or(v["data-dir"], defaultDataDir(v["name"])), v["wal-dir"]
	for _, flag := range []string{"name", "initial-cluster"} {
		v[flag] = strings.ToValidUTF8(v[flag], "\uFFFD") // etcd stores names as JSON, which does the same
	}
	c.Name = cmp.Or(v["name"], "default")
	c.Consensus.ClusterToken = v["initial-cluster-token"]
	if v["initial-cluster"] == defaultCluster && (c.Name != "default" || v["discovery-srv"] != "") {
		v["initial-cluster"] = "" // etcd cannot tell this value from no value
	}
	advertiseDefaultHost(v, "advertise-client-urls", "listen-client-urls")
	if !strings.Contains(v["initial-cluster"], "=http://localhost:2380") {
		advertiseDefaultHost(v, "initial-advertise-peer-urls", "listen-peer-urls")
	}
	read := func(flag string, listen bool) (urls, addrs []string) {
		urls, addrs, err := parseURLs(flag, v[flag], listen)
		if err != nil {
			problems = append(problems, err)
		}
		if listen && c.on("socket-reuse-port") {
			return withoutCovered(urls, addrs)
		}
		return urls, addrs
	}
	_, c.ListenPeer = read("listen-peer-urls", true)
	c.AdvertisePeer, _ = read("initial-advertise-peer-urls", false)
	g := &c.Gateway
	g.ClientListen, _ = read("listen-client-urls", true)
	g.ClientHTTPListen, _ = read("listen-client-http-urls", true)
	g.MetricsListen, _ = read("listen-metrics-urls", true)
	if c.on("socket-reuse-port") { // a client URL also serves the metrics
		g.MetricsListen = slices.DeleteFunc(g.MetricsListen, func(u string) bool {
			return slices.ContainsFunc(g.ClientListen, func(client string) bool { return covers(client, u) })
		})
	}
	g.AdvertiseClientURLs, _ = read("advertise-client-urls", false)
	return problems
}

// withoutCovered drops each listen URL whose connections another URL with the same scheme also accepts. With
// --socket-reuse-port, etcd can listen on both.
func withoutCovered(urls, addrs []string) (keptURLs, keptAddrs []string) {
	for i, u := range urls {
		covered := false
		for j, other := range urls {
			mutual := covers(u, other)
			if covers(other, u) && (j < i || !mutual) {
				covered = true
			}
		}
		if !covered {
			keptURLs = append(keptURLs, u)
			keptAddrs = append(keptAddrs, addrs[i])
		}
	}
	return keptURLs, keptAddrs
}

// covers reports whether a listener on the URL a accepts the connections to the URL b.
func covers(a, b string) bool {
	x, errX := url.Parse(strings.Replace(a, "//localhost:", "//127.0.0.1:", 1))
	y, errY := url.Parse(strings.Replace(b, "//localhost:", "//127.0.0.1:", 1))
	if errX != nil || errY != nil || x.Scheme != y.Scheme || x.Port() != y.Port() || strings.HasPrefix(x.Scheme, "unix") {
		return false
	}
	return x.Host == y.Host || x.Hostname() == "" || net.ParseIP(x.Hostname()).IsUnspecified()
}

// advertiseDefaultHost applies a rule of etcd: a member that listens on 0.0.0.0 and has the default
// advertised URL advertises the address of the machine's default route instead of localhost.
func advertiseDefaultHost(values map[string]string, advertise, listen string) {
	if row, _ := lookup(advertise); values[advertise] != row.value {
		return
	}
	_, addrs, err := parseURLs(listen, values[listen], true)
	i := slices.IndexFunc(addrs, func(addr string) bool { return strings.HasPrefix(addr, "0.0.0.0:") })
	if err != nil || i < 0 {
		return
	}
	if host, err := netutil.GetDefaultHost(); err == nil {
		values[advertise] = "http://" + net.JoinHostPort(host, strings.TrimPrefix(addrs[i], "0.0.0.0:"))
	}
}

// parseURLs checks a list of URLs as etcd does and returns them with the
// addresses that they name. It drops repeated URLs.
func parseURLs(flag, list string, listen bool) (urls, addrs []string, err error) {
	if list == "" {
		return nil, nil, nil
	}
	add := func(u, addr string) {
		if !slices.Contains(urls, u) {
			urls, addrs = append(urls, u), append(addrs, addr)
		}
	}
	for s := range strings.SplitSeq(list, ",") {
		s = strings.TrimSpace(s)
		u, err := url.Parse(s)
		if err != nil {
			return nil, nil, fmt.Errorf("--%s=%s: %w", flag, s, err)
		}
		switch {
		case u.Scheme == "unix" || u.Scheme == "unixs":
			path := u.Opaque + u.Host + u.Path
			if listen {
				s = u.Scheme + "://" + path // also for unix:/path
			}
			add(s, "unix:"+path)
			continue
		case u.Scheme != "http" && u.Scheme != "https":
			return nil, nil, fmt.Errorf("--%s=%s: URL scheme must be http, https, unix, or unixs", flag, s)
		case u.Path != "":
			return nil, nil, fmt.Errorf("--%s=%s: URL must not contain a path", flag, s)
		}
		host, port, err := net.SplitHostPort(u.Host)
		if err != nil {
			return nil, nil, fmt.Errorf(`--%s=%s: URL address does not have the form "host:port"`, flag, s)
		}
		if strings.Contains(flag, "advertise") && host == "" {
			return nil, nil, fmt.Errorf("--%s=%s: an advertised URL must include a host", flag, s)
		}
		if listen && host != "localhost" && host != "" && net.ParseIP(host) == nil {
			return nil, nil, fmt.Errorf("--%s=%s: expected IP in URL for binding", flag, s)
		}
		add(u.String(), net.JoinHostPort(host, port))
	}
	return urls, addrs, nil
}
