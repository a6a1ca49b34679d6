package server

import (
	"errors"
	"net"
	"net/url"
	"strings"
)

// url returns the URL of the endpoint. For a listener on all interfaces, it has the result of hostIP.
func (e *endpoint) url() string {
	scheme := "http"
	unix := e.Addr().Network() == "unix"
	if unix {
		scheme = "unix"
	}
	if e.secure {
		scheme += "s"
	}
	addr := e.Addr().String()
	tcp, ok := e.Addr().(*net.TCPAddr)
	if ok && tcp.IP.IsUnspecified() {
		ip := hostIP()
		if ip != nil {
			addr = (&net.TCPAddr{IP: ip, Port: tcp.Port}).String()
		}
	}
	return scheme + "://" + addr
}

// hostIP is an address of this machine that others can reach, if it has one.
func hostIP() net.IP {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return nil
	}
	var found net.IP
	for _, a := range addrs {
		ip, ok := a.(*net.IPNet)
		if ok && ip.IP.IsGlobalUnicast() && (found == nil || (found.To4() == nil && ip.IP.To4() != nil)) {
			found = ip.IP
		}
	}
	return found
}

// ParseAddress parses host:port, unix:path or a URL. The scheme of a URL selects TLS. Any other address uses TLS if
// there is a certificate.
func ParseAddress(s string, certificate bool) (addr string, secure bool, err error) {
	scheme, rest, ok := strings.Cut(s, "://")
	if !ok {
		return s, certificate, nil
	}
	switch scheme {
	case "http", "https":
		u, err := url.Parse(s)
		if err != nil {
			return "", false, err
		}
		addr = u.Host
	case "unix", "unixs":
		addr = "unix:" + rest
	default:
		return "", false, errors.New("URL scheme must be http, https, unix, or unixs")
	}
	secure = strings.HasSuffix(scheme, "s")
	if secure && !certificate {
		return "", false, errors.New("TLS key/cert (--cert-file, --key-file) must be provided for a client URL with HTTPS scheme")
	}
	return addr, secure, nil
}
