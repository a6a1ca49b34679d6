package etcdflags

import (
	"fmt"
	"net"
	"net/url"
	"strings"
)

// parseURLs checks a list of URLs as etcd does and returns them with the
// addresses that they name.
func parseURLs(flag, list string, listen bool) (urls, addrs []string, err error) {
	if list == "" {
		return nil, nil, nil
	}
	for s := range strings.SplitSeq(list, ",") {
		s = strings.TrimSpace(s)
		u, err := url.Parse(s)
		if err != nil {
			return nil, nil, fmt.Errorf("--%s=%s: %w", flag, s, err)
		}
		switch {
		case u.Scheme == "unix" || u.Scheme == "unixs":
			urls, addrs = append(urls, s), append(addrs, "unix:"+u.Host+u.Path)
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
		if !listen && host == "" {
			return nil, nil, fmt.Errorf("--%s=%s: the host that others should use is missing", flag, s)
		}
		if listen && host != "localhost" && host != "" && net.ParseIP(host) == nil {
			return nil, nil, fmt.Errorf("--%s=%s: expected IP in URL for binding", flag, s)
		}
		urls, addrs = append(urls, s), append(addrs, net.JoinHostPort(host, port))
	}
	return urls, addrs, nil
}
