package httpapi

import (
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/quartet-kv/quartet/gatewayd/internal/browser"
)

// access checks the host, the origin and the certificate of each HTTP request before the request is routed.
type access struct {
	config     Config
	namesUsers func() bool
	refusals   *browser.Refusals
	next       http.Handler
	narrowed   atomic.Pointer[Config]
	calls      sync.Map // the keys are of type *call
}

func newAccess(c Config, namesUsers func() bool, next http.Handler) *access {
	return &access{config: c, namesUsers: namesUsers, refusals: browser.NewRefusals(c.Log, c.HostWhitelist), next: next}
}

// ServeHTTP makes etcd's checks. Unlike etcd, it also keeps every web page that --cors does not list from the
// routes that have keys or change something, and from /debug, which has the command line.
func (a *access) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if rest, ok := strings.CutPrefix(r.URL.Path, "/v3beta/"); ok {
		r.URL.Path = "/v3/" + rest
	}
	if r.TLS == nil {
		if host := hostname(r.Host); !allowed(a.config.HostWhitelist, host) {
			a.refusals.Host(w, r, host)
			return
		}
	} else if strings.HasPrefix(r.URL.Path, "/v3/") && a.namesUsers() && hasCommonName(r) {
		http.Error(w, "CommonName of client sending a request against gateway will be ignored and not used as expected", http.StatusBadRequest)
		return
	}
	isAPI := strings.HasPrefix(r.URL.Path, "/v3/")
	if isAPI {
		var done func()
		r, done = a.track(r)
		defer done()
	}
	config := a.current()
	switch origin := r.Header.Get("Origin"); {
	case slices.Contains(config.CORS, "*"):
		allowOrigin(w, "*")
	case origin != "" && listsOrigin(config.CORS, origin):
		allowOrigin(w, origin)
	case !isAPI && !strings.HasPrefix(r.URL.Path, "/debug/"):
		// The other routes are for monitoring, whose programs may look like a browser.
	case browser.CrossOrigin(r):
		a.refusals.Origin(w, r, config.CORS)
		return
	case browser.Sent(r) && !a.config.Hosts.Trust(r):
		a.refusals.Host(w, r, browser.Hostname(r))
		return
	}
	if r.Method == http.MethodOptions {
		w.WriteHeader(http.StatusOK)
		return
	}
	if isAPI && config.WithoutJSON {
		http.NotFound(w, r)
		return
	}
	a.next.ServeHTTP(w, r)
}

// listsOrigin accepts an origin as people copy it from the address bar.
func listsOrigin(list []string, origin string) bool {
	return slices.ContainsFunc(list, func(listed string) bool { return strings.EqualFold(strings.Trim(listed, " /"), origin) })
}

func allowed(list []string, one string) bool {
	return len(list) == 0 || slices.Contains(list, "*") || slices.Contains(list, one)
}

func allowOrigin(w http.ResponseWriter, origin string) {
	w.Header().Add("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE")
	w.Header().Add("Access-Control-Allow-Origin", origin)
	w.Header().Add("Access-Control-Allow-Headers", "accept, content-type, authorization")
}

func hostname(host string) string {
	if h, _, err := net.SplitHostPort(host); err == nil {
		return h
	}
	return host
}

func hasCommonName(r *http.Request) bool {
	for _, chain := range r.TLS.VerifiedChains {
		if len(chain) > 0 && chain[0].Subject.CommonName != "" {
			return true
		}
	}
	return false
}
