package httpapi

import (
	"fmt"
	"net/http"
)

// WaitingHeader marks a response whose body says why the gateway serves no clients yet.
const WaitingHeader = "Quartet-Waiting"

// NewStandby returns the routes of a gateway that waits before its first client. The liveness probes succeed, because
// a restart would not end the wait. /metrics is served unless metrics is nil. Any other request fails with the reason.
func NewStandby(c Config, metrics http.Handler, reason func() string) http.Handler {
	mux := http.NewServeMux()
	if metrics != nil {
		mux.Handle("/metrics", metrics)
	}
	alive := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") }
	mux.HandleFunc("/livez", alive)
	mux.HandleFunc("/livez/serializable_read", alive)
	mux.HandleFunc("/health", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("serializable") == "true" {
			writeHealth(w, "")
		} else {
			writeHealth(w, reason())
		}
	})
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(WaitingHeader, "true")
		http.Error(w, reason(), http.StatusServiceUnavailable)
	})
	return newAccess(c, func() bool { return false }, mux)
}
