package watch_test

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/gatewayd/internal/shed"
	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
	"github.com/quartet-kv/quartet/proto/storepb"
)

const (
	budgetBytes = 64 << 20
	// connectionAgeMax is the age after which Shed may move the streams of a connection.
	connectionAgeMax = 10 * time.Second

	eventsMetric   = "quartet_gatewayd_watch_events_total"
	readsMetric    = "quartet_gatewayd_watch_history_reads_total"
	refusedMetric  = "quartet_gatewayd_watch_refused_total"
	watchersMetric = "etcd_debugging_mvcc_watcher_total"
)

// mediumValue is too large to pass a full budget.
var mediumValue = strings.Repeat("v", 8<<10)

// simulated returns a test that runs in simulated time.
func simulated(test func(*testing.T)) func(*testing.T) {
	return func(t *testing.T) {
		// The race detector crashes if simulated timers fire on several threads (golang/go#78156).
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
		synctest.Test(t, test)
	}
}

// gateway is a world in simulated time with everything that a watcher can wait for. It has no ring unless an option sets
// one, and its store has purged nothing.
type gateway struct {
	*world
	notes  *notes
	budget *flow.Budget
	// calls receives the call of a new stream, unless it still holds one.
	calls chan *flow.Call
	// other is the call of an idle stream. A test fills the budget through its backlog.
	other *flow.Call
}

func newGateway(t *testing.T, options ...option) *gateway {
	limits := flow.Limits{Process: budgetBytes, Share: budgetBytes, Message: 2 << 20, Other: func() int64 { return 0 }}
	g := &gateway{notes: &notes{}, budget: flow.NewBudget(limits, slog.New(slog.DiscardHandler))}
	g.calls = make(chan *flow.Call, 1)
	count := func(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		return g.budget.ServeStream(stream, func(counted grpc.ServerStream) error {
			select {
			case g.calls <- flow.CallOf(counted.Context()):
			default:
			}
			return handler(srv, counted)
		})
	}
	server := []grpc.ServerOption{grpc.StreamInterceptor(count), grpc.Creds(listener.Credentials(new(atomic.Int64), connectionAgeMax))}
	defaults := func(c *watch.Config, d *watch.Deps) { c.RingBytesMax, d.Budget, d.Notes = 0, g.budget, g.notes }
	g.world = newWorldWith(t, server, append([]option{defaults}, options...)...)
	g.store.unpurged = true
	g.client()
	g.other = <-g.calls
	return g
}

// successor returns another gateway with the store and the notes of g.
func (g *gateway) successor(t *testing.T, options ...option) *gateway {
	shared := func(_ *watch.Config, d *watch.Deps) { d.History, d.Notes = g.store.history, g.notes }
	next := newGateway(t, append(options, shared)...)
	next.store, next.notes = g.store, g.notes
	return next
}

// clientv3 returns a client that the hub expects to resume its watchers.
func (g *gateway) clientv3() *client {
	return g.clientOf(metadata.AppendToOutgoingContext(g.ctx, rpctypes.MetadataClientAPIVersionKey, "3.6"))
}

// tick advances the hub's clock by one tick, between two moments at which everything waits.
func (g *gateway) tick() {
	synctest.Wait()
	g.clock.Advance(100 * time.Millisecond)
	synctest.Wait()
}

// fillBudget leaves no room for backlogs until the returned function is called.
func (g *gateway) fillBudget() (free func()) {
	g.other.Queue(budgetBytes)
	return func() { g.other.Queue(-budgetBytes) }
}

// fillOutbox puts the key "k" until its watcher, whose client does not read, has become a victim.
func (g *gateway) fillOutbox() {
	before := g.count(refusedMetric)
	for range 500 {
		g.put(put("k", strings.Repeat("v", 64<<10)))
		synctest.Wait()
		if g.count(refusedMetric) > before {
			return
		}
	}
	g.t.Fatal("the hub has refused no event")
}

// compact compacts all revisions so far, without publishing that.
func (g *gateway) compact() { g.store.compactTo(g.store.write(put("other", ""))) }

// shed runs Shed once the streams are old enough. during runs while they are paused, and returns the result of leaving their notes.
func (g *gateway) shed(during func() error) (moved int) {
	time.Sleep(2 * connectionAgeMax)
	g.clock.Advance(time.Minute)
	paused := false
	g.notes.leaving = func() error {
		paused = true
		return during()
	}
	moved = g.hub.Shed(g.ctx, shed.Unlimited())
	g.notes.leaving = nil
	if !paused {
		g.t.Fatal("no stream was paused")
	}
	return moved
}

var errNoNote = errors.New("the stores have no note")

// notes implements watch.Notes.
type notes struct {
	// leaving and finding, unless they are nil, run first and may fail the call.
	leaving  func() error
	finding  func(context.Context) error
	searches atomic.Int64

	mu   sync.Mutex
	left []*storepb.WatchNote
}

func (n *notes) LeaveNotes(_ context.Context, left []*storepb.WatchNote) error {
	if n.leaving != nil {
		if err := n.leaving(); err != nil {
			return err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.left = append(n.left, left...)
	return nil
}

func (n *notes) FindNote(ctx context.Context, id []byte) (*storepb.WatchNote, error) {
	n.searches.Add(1)
	if n.finding != nil {
		if err := n.finding(ctx); err != nil {
			return nil, err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, note := range slices.Backward(n.left) { // a store returns the latest note
		for noted := range slices.Chunk(note.Ids, len(id)) {
			if slices.Equal(noted, id) {
				return note, nil
			}
		}
	}
	return nil, errNoNote
}

// requireEvents requires that the client gets exactly the events of the key "k" from a revision on.
func (c *client) requireEvents(t *testing.T, from int64) {
	t.Helper()
	want := c.w.store.expect("k", "", from, false, false, false)
	var got []seen
	for len(got) < len(want) {
		r := c.recv()
		if r.Canceled {
			t.Fatalf("the watcher was canceled after %d of %d events: %v", len(got), len(want), r)
		}
		got = append(got, eventsOf(r)...)
	}
	requireSeen(t, got, want)
}

// requireCompacted reads until a watcher is canceled as compacted.
func (c *client) requireCompacted() {
	c.w.t.Helper()
	for c.recv().CompactRevision == 0 {
	}
}
