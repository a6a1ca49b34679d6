// Package browser recognizes the requests that a web page of another site makes in the user's browser. Such a page can
// reach every port that the user's machine can, including the loopback interface. It has two ways:
//
//   - It calls the port's own address. The browser then names the page in the header Origin, also for a WebSocket.
//   - It points its own host name at the port's address, which is called DNS rebinding. The browser then takes the port
//     for a part of that site, and only the header Host reveals the site.
package browser

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/gorilla/websocket"
)

// Hosts has the names that the operator has given to a gateway. A name may have a port, which is ignored. "*" matches no name.
type Hosts []string

// Trust reports whether the host of a request is safe from DNS rebinding. With TLS, the browser has checked the name
// against the certificate. No site controls an IP address or a name under localhost.
func (h Hosts) Trust(r *http.Request) bool {
	host := Hostname(r)
	_, err := netip.ParseAddr(host)
	return r.TLS != nil || err == nil || strings.HasSuffix("."+host, ".localhost") ||
		slices.ContainsFunc(h, func(name string) bool { return name != "*" && hostname(strings.TrimSpace(name)) == host })
}

// Hostname returns the host of a request in lower case, without the port.
func Hostname(r *http.Request) string { return hostname(r.Host) }

func hostname(host string) string { return strings.ToLower((&url.URL{Host: host}).Hostname()) }

// Sent reports whether a browser may have sent a request. It relies on headers that a page cannot remove.
func Sent(r *http.Request) bool {
	_, hasLanguage := r.Header["Accept-Language"]
	origin := r.Header.Get("Origin")
	switch {
	case websocket.IsWebSocketUpgrade(r): // a page can set no header here
		return origin != "" && (hasLanguage || strings.HasPrefix(r.UserAgent(), "Mozilla/") || !isLibraryOrigin(origin, r))
	case origin != "":
		return true
	case r.Method != http.MethodGet && r.Method != http.MethodHead: // a browser sends Origin with all other methods
		return false
	}
	// Node.js sends a language too, but with Sec-Fetch-Mode. A browser sends that header only to HTTPS and to localhost.
	return hasLanguage && r.Header.Get("Sec-Fetch-Mode") == ""
}

// isLibraryOrigin reports whether an origin is one that WebSocket libraries make up: their target in any spelling, or
// the local machine.
func isLibraryOrigin(origin string, r *http.Request) bool {
	u, err := url.Parse(origin)
	if err == nil && u.Host != "" {
		origin = u.Host
	}
	return slices.Contains([]string{Hostname(r), "localhost", "127.0.0.1"}, hostname(origin))
}

var protection = http.NewCrossOriginProtection()

// CrossOrigin reports whether a script or a form of another origin has made a request. A link on such a page does not count.
func CrossOrigin(r *http.Request) bool {
	if r.Header.Get("Origin") == "" {
		return protection.Check(r) != nil
	}
	// net/http passes every GET, but a WebSocket begins with one.
	return Sent(r) && protection.Check(&http.Request{Method: http.MethodPost, Host: r.Host, URL: r.URL, Header: r.Header}) != nil
}
