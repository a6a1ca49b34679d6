package httpapi

import (
	"context"
	"net/http"
	"slices"

	"github.com/quartet-kv/quartet/gatewayd/internal/browser"
)

// Handler serves all routes of a client port.
type Handler interface {
	http.Handler
	// Narrow replaces Config.CORS and Config.WithoutJSON with stricter values. It also ends the open calls, such as
	// watches, that the new values refuse.
	Narrow(cors []string, withoutJSON bool)
}

// call is a request to the JSON API that is in flight.
type call struct {
	cancel context.CancelFunc
	// foreign is true for the request of a web page that needs its origin in Config.CORS.
	foreign bool
	origin  string
}

// track returns r with a context that Narrow can cancel. The caller must call done at the end of the request.
func (a *access) track(r *http.Request) (_ *http.Request, done func()) {
	ctx, cancel := context.WithCancel(r.Context())
	c := &call{cancel: cancel, origin: r.Header.Get("Origin")}
	c.foreign = browser.CrossOrigin(r) || (browser.Sent(r) && !a.config.Hosts.Trust(r))
	a.calls.Store(c, nil)
	return r.WithContext(ctx), func() {
		a.calls.Delete(c)
		cancel()
	}
}

// current returns the configuration with the values of the last Narrow.
func (a *access) current() *Config {
	if narrowed := a.narrowed.Load(); narrowed != nil {
		return narrowed
	}
	return &a.config
}

// Narrow implements Handler. A request is tracked before it is checked, so either step here applies to it.
func (a *access) Narrow(cors []string, withoutJSON bool) {
	config := a.config
	config.CORS = cors
	config.WithoutJSON = withoutJSON
	a.narrowed.Store(&config)
	for key := range a.calls.Range {
		c := key.(*call)
		if withoutJSON || (c.foreign && !slices.Contains(cors, "*") && !listsOrigin(cors, c.origin)) {
			c.cancel()
		}
	}
}
