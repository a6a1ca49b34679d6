package httpapi

import (
	"net/http"
	"net/http/pprof"
	"runtime"
	"time"
)

const (
	// mutexProfileFraction samples one of five contended locks, as etcd does.
	mutexProfileFraction = 5
	// blockProfileRate is the blocked time for which the runtime takes one sample. Every waiting request is a blocked
	// goroutine, so a short period would take a sample for each request.
	blockProfileRate = 100 * time.Millisecond
)

// handleProfiles serves Go's profiles, and starts the sampling of mutex contention and of blocking in the whole process.
// It keeps a mutex fraction that an embedding program has set. The runtime does not report the block rate.
func handleProfiles(mux *http.ServeMux) {
	if runtime.SetMutexProfileFraction(-1) == 0 {
		runtime.SetMutexProfileFraction(mutexProfileFraction)
	}
	runtime.SetBlockProfileRate(int(blockProfileRate.Nanoseconds()))
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
}
