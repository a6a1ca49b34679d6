package main

import (
	"cmp"
	"errors"
	"io"
	"strings"
	"time"

	"golang.org/x/exp/trace"
)

// cause is the reason why a goroutine became runnable.
type cause string

const (
	// byStage is a hand-off that the server's code made: a goroutine unblocked or started another goroutine.
	byStage cause = "stage"
	// byGRPC is a hand-off that grpc-go made, such as from its reader to a handler or from a handler to its writer.
	byGRPC cause = "gRPC"
	// byTimer is the expiry of a timer or of a sleep.
	byTimer cause = "timer"
	// byNetwork is a socket that became ready.
	byNetwork cause = "network"
)

// wakeUp is one kind of transition to the runnable state.
type wakeUp struct {
	cause cause
	waker string // the function that made the hand-off; empty for a timer and for the network
	woken string // the function that was waiting, or that the new goroutine runs
}

// wakeUps is the summary of one execution trace.
type wakeUps struct {
	began, ended time.Time
	counts       map[wakeUp]int
}

// site is the place at which a goroutine waits, starts, or wakes another goroutine.
type site struct {
	function string // the innermost function outside the standard library, if the stack has one
	root     string // the outermost function
	network  bool   // the goroutine waits for a socket
	guessed  bool   // the goroutine blocked before the trace began, and this is where it blocked next
}

// inRuntime reports whether the goroutine belongs to the Go runtime or to the tracer.
func (s site) inRuntime() bool {
	return strings.HasPrefix(s.root, "runtime.") || strings.HasPrefix(s.root, "runtime/trace.")
}

func siteOf(stack trace.Stack) (s site) {
	for frame := range stack.Frames() {
		s.root = frame.Func
		first, _, nested := strings.Cut(frame.Func, "/")
		if s.function == "" && nested && strings.Contains(first, ".") {
			s.function = frame.Func
		}
	}
	s.function = cmp.Or(s.function, s.root)
	return s
}

// readWakeUps counts the wake-ups in a Go execution trace. It omits those of and by the runtime's goroutines.
func readWakeUps(r io.Reader) (wakeUps, error) {
	reader, err := trace.NewReader(r)
	if err != nil {
		return wakeUps{}, err
	}
	type edge struct {
		waker site
		woken *site
	}
	var (
		edges = make(map[edge]int)
		// waits holds the site at which each goroutine blocked last. If a goroutine blocked before the trace
		// began, its site stays empty until the goroutine blocks again. Most goroutines wait in a loop.
		waits = make(map[trace.GoID]*site)
		clock *trace.ClockSnapshot
		last  trace.Time
	)
	for {
		e, err := reader.ReadEvent()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return wakeUps{}, err
		}
		if e.Kind() == trace.EventSync && clock == nil {
			clock = e.Sync().ClockSnapshot
		}
		if e.Kind() != trace.EventStateTransition || e.StateTransition().Resource.Kind != trace.ResourceGoroutine {
			continue
		}
		last = e.Time()
		t := e.StateTransition()
		id := t.Resource.Goroutine()
		switch from, to := t.Goroutine(); {
		case from == trace.GoRunning && to == trace.GoWaiting:
			wait := siteOf(t.Stack)
			wait.network = t.Reason == "network"
			if earlier := waits[id]; earlier != nil && earlier.root == "" {
				*earlier = wait
				earlier.guessed = true
			}
			waits[id] = &wait
		case from == trace.GoWaiting && to == trace.GoRunnable:
			if waits[id] == nil {
				waits[id] = new(site)
			}
			edges[edge{siteOf(e.Stack()), waits[id]}]++
		case from == trace.GoNotExist && to == trace.GoRunnable:
			start := siteOf(t.Stack)
			edges[edge{siteOf(e.Stack()), &start}]++
		}
	}
	if clock == nil {
		return wakeUps{}, errors.New("the trace has no wall-clock time; build the server with Go 1.25 or later")
	}
	w := wakeUps{began: clock.Wall, ended: clock.Wall.Add(last.Sub(clock.Trace)), counts: make(map[wakeUp]int)}
	for e, n := range edges {
		if !e.woken.inRuntime() && (e.woken.network || !e.waker.inRuntime()) {
			w.counts[classify(e.waker, *e.woken)] += n
		}
	}
	return w, nil
}

// classify finds the cause of a wake-up. The scheduler runs timers and polls sockets without a goroutine,
// so those wake-ups have no waker.
func classify(waker, woken site) wakeUp {
	switch {
	case woken.network && (waker.root == "" || waker.inRuntime()):
		return wakeUp{cause: byNetwork, woken: shortName(woken.function)}
	case waker.root == "":
		return wakeUp{cause: byTimer, woken: shortName(woken.function)}
	}
	w := wakeUp{cause: byStage, waker: shortName(waker.function), woken: shortName(woken.function)}
	if strings.HasPrefix(waker.function, "google.golang.org/grpc") {
		w.cause = byGRPC
	}
	if woken.guessed {
		w.woken = shortName(woken.root) // a pooled worker blocks next in its handler, not where it was woken
	}
	return w
}

// shortName removes the directories of the package from the name of a function.
func shortName(function string) string {
	name, _, _ := strings.Cut(function, "[") // type arguments may contain slashes
	return function[strings.LastIndexByte(name, '/')+1:]
}
