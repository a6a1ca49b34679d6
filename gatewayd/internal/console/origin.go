package console

import (
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// fromOwnPage returns a handler that passes only the requests of the console's own page to next.
func (c *Console) fromOwnPage(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		host := (&url.URL{Host: r.Host}).Hostname()
		switch {
		case r.TLS == nil && !c.trustsHost(host):
			message := fmt.Sprintf("the console accepts no writes under the name %q; use an IP address or TLS, or add the name to --host-whitelist", host)
			http.Error(w, message, http.StatusMisdirectedRequest)
		case !sameOrigin(r):
			http.Error(w, "the console accepts writes only from its own page", http.StatusForbidden)
		default:
			next(w, r)
		}
	}
}

// trustsHost reports whether a host is safe from DNS rebinding, in which another site points its name at the console.
// With TLS, the browser's check of the certificate prevents that. The whitelist's wildcard trusts no name.
func (c *Console) trustsHost(host string) bool {
	_, err := netip.ParseAddr(host)
	matches := func(name string) bool { return name != "*" && strings.EqualFold(name, host) }
	return err == nil || matches("localhost") || slices.ContainsFunc(c.HostWhitelist, matches)
}

// sameOrigin compares the Origin header with the Host header. The listener's address cannot serve, because a balancer
// or a port mapping changes it. A proxy may terminate TLS, so a request without TLS may come from an https page.
func sameOrigin(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	return origin == "https://"+r.Host || (r.TLS == nil && origin == "http://"+r.Host)
}
