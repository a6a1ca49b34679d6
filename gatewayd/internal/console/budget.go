package console

import (
	"context"
	"io"
	"net/http"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// admissionDelayMax limits the wait of a request for its turn and its slot. The page waits 3 s longer than a request's timeout.
const admissionDelayMax = 2500 * time.Millisecond

// budgeted passes the requests for which the memory budget has room to next, and refuses the others.
func budgeted(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		err := flow.ServeJSON(w, r, next)
		if err != nil {
			turnAway(w, r)
		}
	}
}

// inSlots returns a budgeted handler that responds with the result of encode. Few requests run encode at a time, because it
// may hold a large value several times.
func inSlots(encode func(*http.Request) ([]byte, error)) http.HandlerFunc {
	slots := flow.NewSlots()
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		waiting := time.AfterFunc(admissionDelayMax, cancel)
		defer waiting.Stop()
		budgeted(func(w http.ResponseWriter, r *http.Request) {
			release, err := slots.Take(r.Context())
			if err != nil {
				turnAway(w, r)
				return
			}
			defer release()
			if !waiting.Stop() {
				turnAway(w, r)
				return
			}
			body, err := encode(r)
			release()
			if err != nil {
				refuse(w, err)
				return
			}
			respond(w, r, body)
		})(w, r.WithContext(ctx))
	}
}

// respond sends a JSON body, and counts it until the client has read it. It refuses a large body for which the memory
// budget has no room. The response to an applied write is always small.
func respond(w http.ResponseWriter, r *http.Request, body []byte) {
	bytes := int64(len(body))
	call := flow.CallOf(r.Context())
	if !call.MayQueue(bytes) {
		_ = call.Refuse() // the console has its own form of that error
		turnAway(w, r)
		return
	}
	call.Queue(bytes)
	defer flow.Hold(r.Context(), bytes)() // also without a budget
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	_, _ = w.Write(append(body, '\n')) // only a closed connection fails
}

// turnAway responds with "too many requests". It closes an HTTP/1 connection, which takes as much memory as a request.
func turnAway(w http.ResponseWriter, r *http.Request) {
	discard(r)
	if r.ProtoMajor == 1 {
		w.Header().Set("Connection", "close")
	}
	refuse(w, errs.ErrRequestTooManyRequests)
}

// discard reads the rest of a body, which would otherwise reset the connection before the client has the response. The
// server's deadline for bodies limits that time.
func discard(r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }
