package console

import (
	"net/http"
	"strings"

	"github.com/quartet-kv/quartet/gatewayd/internal/browser"
)

// underOwnName returns a handler that refuses DNS rebinding under /api. The page's files have no keys, and the page shows
// the refusal. A GET reveals keys here, so the console does not rely on recognizing a browser if a site can register the
// name. A name without a dot, as of a container, works for other programs.
func (c *Console) underOwnName(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := browser.Hostname(r)
		if strings.HasPrefix(r.URL.Path, "/api/") && !c.Hosts.Trust(r) && (browser.Sent(r) || strings.Contains(name, ".")) {
			c.refusals.Host(w, r, name)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// fromOwnPage returns a handler that passes only the requests of the console's own page to next.
func (c *Console) fromOwnPage(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !sameOrigin(r) {
			c.refusals.ConsoleWrite(w, r)
			return
		}
		next(w, r)
	}
}

// sameOrigin compares the Origin header with the Host header. The listener's address cannot serve, because a balancer
// or a port mapping changes it. A proxy may terminate TLS, so a request without TLS may come from an https page.
func sameOrigin(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	return origin == "https://"+r.Host || (r.TLS == nil && origin == "http://"+r.Host)
}
