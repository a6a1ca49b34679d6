// Package browser recognizes the requests that a web page of another site makes in the user's browser. Such a page can
// reach every port that the user's machine can, including the loopback interface. It has two ways:
//
//   - It calls the port's own address. The browser then names the page in the header Origin, also for a WebSocket.
//   - It points its own host name at the port's address, which is called DNS rebinding. The browser then takes the port
//     for a part of that site, and only the header Host reveals the site.
package browser

import (
	"fmt"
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

// RefuseHost responds to a request whose host is not trusted.
func RefuseHost(w http.ResponseWriter, r *http.Request) {
	message := fmt.Sprintf("the name %q is unknown here, so it may belong to another web site; use an IP address, localhost or TLS, "+
		"or append the name to --host-whitelist, as in %q", Hostname(r), "*,"+Hostname(r))
	http.Error(w, message, http.StatusMisdirectedRequest)
}

// Sent reports whether a browser may have sent a request. It relies on headers that a page cannot remove.
func Sent(r *http.Request) bool {
	_, hasLanguage := r.Header["Accept-Language"]
	switch {
	case websocket.IsWebSocketUpgrade(r): // libraries send Origin too, but a page cannot set User-Agent here
		return r.Header.Get("Origin") != "" && strings.HasPrefix(r.UserAgent(), "Mozilla/")
	case r.Header.Get("Origin") != "":
		return true
	case r.Method != http.MethodGet && r.Method != http.MethodHead: // a browser sends Origin with all other methods
		return false
	}
	// Node.js sends a language too, but with Sec-Fetch-Mode. A browser sends that header only to HTTPS and to localhost.
	return hasLanguage && r.Header.Get("Sec-Fetch-Mode") == ""
}

var protection = http.NewCrossOriginProtection()

// CrossOrigin reports whether a script or a form of another origin has made a request. A link on such a page does not count.
func CrossOrigin(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	if origin == "" {
		return protection.Check(r) != nil
	}
	if !Sent(r) { // a WebSocket library may spell its target with another case, scheme or port
		u, err := url.Parse(origin)
		if origin == r.Host || (err == nil && strings.EqualFold(u.Hostname(), Hostname(r))) {
			return false
		}
	}
	// net/http passes every GET, but a WebSocket begins with one.
	return protection.Check(&http.Request{Method: http.MethodPost, Host: r.Host, URL: r.URL, Header: r.Header}) != nil
}

// RefuseOrigin responds to a request from another origin. Any site can hide behind the origin "null", so the response
// does not suggest to allow that one.
func RefuseOrigin(w http.ResponseWriter, r *http.Request) {
	origin := r.Header.Get("Origin")
	remedy := fmt.Sprintf("allow this one with --cors=%q", origin)
	if origin == "null" || origin == "" {
		remedy = "serve the page over HTTP instead of from a file, and add its origin to --cors"
	}
	http.Error(w, "requests from other web sites are refused; "+remedy, http.StatusForbidden)
}
