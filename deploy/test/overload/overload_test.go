package overload

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

const (
	// patience is how long the test waits without any progress before it fails.
	patience = time.Minute
	// A load has arrived once responses and memory have not grown for quietTime, or after arrivalMax. These two times
	// affect only the strength of a load.
	quietTime  = 1500 * time.Millisecond
	arrivalMax = 45 * time.Second
	pollEvery  = 20 * time.Millisecond

	manyConnections = 1000
	fewConnections  = 8
	// clientQueueMax is the number of queued frames at which gRPC's client stops reading its connection.
	clientQueueMax = 10_000
)

// shape is how the calls of a load reach the server. An HTTP/1 connection carries one call, so json-conns has at most
// as many calls as connections, and so has json-sockets. JSON over HTTP/2 needs TLS.
type shape struct {
	name               string
	json, many, socket bool
	proxy              bool // the connections offer HTTP/1.1 in their TLS handshake
}

var shapes = []shape{
	{name: "grpc-conns", many: true},
	{name: "grpc-streams"},
	{name: "grpc-proxy", proxy: true},
	{name: "json-conns", json: true, many: true},
	{name: "json-streams", json: true},
	{name: "json-sockets", json: true, many: true, socket: true},
}

// cell is one way to run a row.
type cell struct {
	target target
	shape  shape
}

func (c cell) name() string { return c.target.name + "/" + c.shape.name }

// runCells runs a row in the cell that sample names, or in all of its cells if the group Large is selected. The runs are
// parallel, because they spend much of their time waiting.
func runCells(t *testing.T, name, sample string, cells []cell, test func(*testing.T, cell)) {
	if !slices.ContainsFunc(cells, func(c cell) bool { return c.name() == sample }) {
		t.Fatalf("the row %s has no cell %s", name, sample)
	}
	for _, c := range cells {
		if c.name() == sample || tier.Large.Selected() {
			t.Run(name+"/"+c.name(), func(t *testing.T) {
				t.Parallel()
				test(t, c)
			})
		}
	}
}

func TestOverload(t *testing.T) {
	tier.Overload.Require(t)
	t.Parallel()
	binaries := harness.NewBinaries(t.TempDir())
	for _, row := range table() {
		var cells []cell
		for _, tg := range targets {
			for _, sh := range shapes {
				if strings.Contains(sh.name, row.only) && (!tg.full || strings.HasSuffix(sh.name, "-conns")) {
					cells = append(cells, cell{tg, sh})
				}
			}
		}
		runCells(t, row.name, row.sample, cells, func(t *testing.T, c cell) { newRun(t, binaries, row, c.target, c.shape).execute() })
	}
}

// run is one row on one target in one shape.
type run struct {
	t *testing.T
	*server
	row    row
	target target
	shape  shape

	ctx     context.Context // ends when the server exits; has the token if auth is enabled
	admin   client          // prepares the loads
	during  []func()        // what the loads do once they have arrived
	closers []func()
	// makeRoom ends leaving, which is the context of half of the calls that read but never finish.
	leaving  context.Context
	makeRoom func()

	progress                   atomic.Int64 // responses and ended calls
	peakAnonymous, peakSockets atomic.Int64
	peakTotal                  atomic.Int64 // of their sum, which cgroup v2 limits

	mu       sync.Mutex
	outcomes map[string]int // calls by outcome; an unexpected error counts under its text
}

// newRun starts the cluster of a run.
func newRun(t *testing.T, binaries *harness.Binaries, row row, tg target, sh shape) *run {
	s := startServer(t, binaries, tg, row, sh.proxy || (sh.json && !sh.many))
	return &run{t: t, server: s, row: row, target: tg, shape: sh, outcomes: map[string]int{}}
}

func (r *run) execute() {
	ctx, cancel := context.WithCancel(r.t.Context())
	r.ctx = ctx
	var background sync.WaitGroup
	began := time.Now()
	defer func() {
		cancel()
		for _, closeClient := range r.closers {
			closeClient()
		}
		background.Wait()
		r.report(time.Since(began))
	}()
	background.Go(func() { r.monitor(ctx, cancel) })

	r.admin = r.newGRPCClient()
	r.eventually("start", func(ctx context.Context) error { return call(ctx, r.admin, smallGet, nil) }, func(error) bool { return true })
	if !regexp.MustCompile(`source\W+cgroup`).MatchString(r.Log(r.target.process)) {
		r.t.Fatalf("the server did not take its budget from the cgroup:\n%s", r.Log(r.target.process))
	}
	if r.target.full {
		r.fillCaches()
	}
	var actions []action
	for _, l := range r.row.loads {
		actions = append(actions, l.prepare(r))
	}
	stopEarly := r.startBystander("the bystander", &background)
	if r.row.outage {
		stopEarly()
		check(r.t, errors.Join(r.Pause("m2"), r.Pause("m3")))
	}

	loadCtx, endLoad := context.WithCancel(r.ctx)
	defer endLoad()
	r.leaving, r.makeRoom = context.WithCancel(loadCtx)
	thaw := make(chan struct{})
	var unfinished, running atomic.Int64
	for i, l := range r.row.loads {
		callers := r.callers(loadCtx, l, thaw)
		frozen := l.frozen || (r.shape.proxy && len(callers) > clientQueueMax)
		for _, c := range callers {
			running.Add(1)
			if c.thaw != nil {
				unfinished.Add(1)
			}
			background.Go(func() {
				r.count(outcome(actions[i](c), c.ctx.Err() != nil, frozen, r.row))
				running.Add(-1)
				if c.thaw != nil {
					unfinished.Add(-1)
				}
			})
		}
	}
	r.awaitArrival()
	for _, f := range r.during {
		f()
	}
	if r.row.outage {
		check(r.t, errors.Join(r.Resume("m2"), r.Resume("m3")))
		r.eventually("a put after the outage", func(ctx context.Context) error { return call(ctx, r.admin, smallPut, nil) },
			func(err error) bool { return isOutage(err) || isRefusal(err) })
	}
	stopLate := r.startBystander("the late bystander", &background)
	close(thaw)
	r.awaitZero("calls that must finish", &unfinished)
	stopEarly()
	stopLate()
	if r.row.ordinary {
		r.checkUntouched()
	}
	endLoad()
	r.awaitZero("canceled calls", &running)
	r.checkRecovery()
}

// callers returns the calls of a load, spread over connections of its own.
func (r *run) callers(ctx context.Context, l load, thaw <-chan struct{}) (all []*caller) {
	calls := l.calls * r.target.percent / 100 / len(r.row.loads)
	connections := fewConnections
	switch {
	case r.shape.proxy:
		connections = 1
	case r.row.ordinary:
		connections = calls
	case r.shape.many:
		connections = min(calls, manyConnections*r.target.percent/100/len(r.row.loads))
	}
	newClient := r.newGRPCClient
	if r.shape.json {
		newClient = r.newJSONClient
		if r.shape.many {
			calls = connections
		}
	}
	if r.shape.socket {
		newClient = r.newSocketClient
	}
	for i := range calls {
		c := &caller{run: r, ctx: ctx, index: i}
		if i < connections {
			c.client = newClient()
		} else {
			c.client = all[i%connections].client
		}
		if l.finishEvery > 0 && i%max(connections, fewConnections)%l.finishEvery == 0 {
			c.thaw = thaw
		}
		if l.finishEvery == 0 && !l.frozen && i/fewConnections%2 == 0 {
			c.ctx = r.leaving
		}
		all = append(all, c)
	}
	return all
}

// monitor samples the memory of the cgroup until ctx ends. It calls cancel when the server exits.
func (r *run) monitor(ctx context.Context, cancel func()) {
	for pause(ctx, pollEvery) {
		anonymous, sockets := r.usage()
		r.peakAnonymous.Store(max(r.peakAnonymous.Load(), anonymous))
		r.peakSockets.Store(max(r.peakSockets.Load(), sockets))
		r.peakTotal.Store(max(r.peakTotal.Load(), anonymous+sockets))
		_, exited := r.Exited(r.target.process)
		if exited {
			cancel()
		}
	}
}

func (r *run) awaitArrival() {
	var last int64
	began := time.Now()
	for changed := began; time.Since(changed) < quietTime && time.Since(began) < arrivalMax; r.poll() {
		now := r.progress.Load() + r.peakAnonymous.Load()>>20
		if now != last {
			last = now
			changed = time.Now()
		}
	}
}

// awaitZero waits for as long as the load makes progress.
func (r *run) awaitZero(what string, n *atomic.Int64) {
	var last int64
	for changed := time.Now(); n.Load() > 0; r.poll() {
		now := r.progress.Load()
		if now != last {
			last = now
			changed = time.Now()
		}
		if time.Since(changed) > patience {
			r.t.Fatalf("%d %s made no progress for %v", n.Load(), what, patience)
		}
	}
}

// poll pauses briefly. It ends the test if the server has exited.
func (r *run) poll() {
	if !pause(r.ctx, pollEvery) {
		r.t.FailNow() // report gives the reason
	}
}

// pause reports false if ctx ends first.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// eventually repeats f while it fails with a transient error.
func (r *run) eventually(what string, f func(context.Context) error, transient func(error) bool) {
	ctx, cancel := context.WithTimeout(r.ctx, patience)
	defer cancel()
	for err := f(ctx); err != nil; err = f(ctx) {
		r.poll()
		if !transient(err) || ctx.Err() != nil {
			r.t.Fatalf("%s: %v", what, err)
		}
	}
}

// allowed lists the outcomes that pass.
var allowed = []string{"ok", "waiting", "refused", "too large", "disconnected", "outage"}

// addresses matches what would make equal errors of different connections differ.
var addresses = regexp.MustCompile(`127\.0\.0\.1:\d+`)

// outcome classifies the end of a call. It returns the text of an error that the row does not allow.
func outcome(err error, canceled, frozen bool, row row) string {
	switch {
	case err == nil:
		return "ok"
	case isRefusal(err):
		return "refused"
	case row.oversized && (errors.Is(err, errs.ErrAnswerTooLarge) || errors.Is(err, errs.ErrOutcomeTooLarge)):
		return "too large"
	case canceled:
		return "waiting"
	case frozen && isDisconnect(err):
		return "disconnected"
	case row.outage && isOutage(err):
		return "outage"
	}
	return "error: " + addresses.ReplaceAllString(err.Error(), "ADDRESS")
}

// isRefusal reports whether err refuses a call for lack of memory. Streams and logins have an error on which clientv3 retries.
func isRefusal(err error) bool {
	return errors.Is(err, errs.ErrRequestTooManyRequests) ||
		(status.Code(err) == codes.Unavailable && strings.Contains(err.Error(), "quartet: too many requests"))
}

func isDisconnect(err error) bool {
	return status.Code(err) == codes.Unavailable && !strings.Contains(err.Error(), "etcdserver: ")
}

// isOutage reports whether err is one of the errors of a cluster without a quorum.
func isOutage(err error) bool {
	return slices.ContainsFunc([]string{"request timed out", "no leader", "leader changed", "context deadline exceeded"},
		func(text string) bool { return strings.Contains(err.Error(), text) })
}

func (r *run) count(outcome string) {
	r.progress.Add(1)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.outcomes[outcome]++
}

// report logs the measurements, and fails the test for a dead server or for unexpected errors. After a failure, it
// adds the servers' logs.
func (r *run) report(duration time.Duration) {
	var counts string
	for _, name := range allowed {
		counts += fmt.Sprintf("%s %d, ", name, r.outcomes[name])
		delete(r.outcomes, name)
	}
	other := 0
	for _, n := range r.outcomes {
		other += n
	}
	r.t.Logf("peak anonymous %d MiB, peak sockets %d MiB, peak of both %d MiB, %sother %d, %.1f s",
		r.peakAnonymous.Load()>>20, r.peakSockets.Load()>>20, r.peakTotal.Load()>>20, counts, other, duration.Seconds())
	_, exited := r.Exited(r.target.process)
	if exited || r.oomKills() > 0 {
		r.t.Errorf("the server has died; OOM kills in its cgroup: %d", r.oomKills())
	}
	texts := slices.SortedFunc(maps.Keys(r.outcomes), func(a, b string) int { return r.outcomes[b] - r.outcomes[a] })
	for _, text := range texts[:min(len(texts), 4)] {
		r.t.Errorf("%d times %s", r.outcomes[text], text)
	}
	if r.t.Failed() {
		r.t.Log(r.LogTails(20))
	}
}
