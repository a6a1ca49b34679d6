package workload

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	defaultPause = 4 * time.Millisecond
	// pollPauseMin is the shortest pause of a client that waits for a condition.
	pollPauseMin = 50 * time.Millisecond
)

// errClosed ends the watchers without a finding.
var errClosed = errors.New("the workload is closed")

// Config describes a workload.
type Config struct {
	Endpoints   []string
	DialOptions []grpc.DialOption
	// TLS, Username and Password are clientv3's settings. With a Username, Start needs a cluster that serves.
	TLS                *tls.Config
	Username, Password string
	Seed               uint64
	// Number keeps the keys and leases of several workloads on one cluster apart.
	Number int
	// After is a revision that the cluster has reached. The watchers begin after it.
	After int64
	// Pause is the time between two calls of a client; 0 selects 4 ms.
	Pause time.Duration
	// LinearizableOnly omits the serializable reads. After a loss of writes they may show the lost history.
	LinearizableOnly bool
	// Crowd is the number of further watchers, which all begin at the first endpoint and never ask for progress.
	Crowd int
	// HandoverProgress allows progress responses to the crowd.
	HandoverProgress bool
}

// Workload is a set of running clients with their records.
type Workload struct {
	config   Config
	clients  []*clientv3.Client
	load     *load
	holding  *holding
	watchers []*watcher
	watching sync.WaitGroup
	// lister has the findings about the short watches that follow a list.
	lister watcher
	// compacted is the newest revision that may have been compacted, and confirmed the newest that has been.
	compacted, confirmed int64

	stopCalls    context.CancelFunc
	stopWatchers context.CancelCauseFunc
}

// Start starts the clients, without waiting for the cluster. They run until Stop is called or ctx ends.
// The caller must call Close, unless there is an error.
func Start(ctx context.Context, c Config) (*Workload, error) {
	c.Pause = cmp.Or(c.Pause, defaultPause)
	w := &Workload{config: c, compacted: c.After, confirmed: c.After}
	for i := range 1 + len(c.Endpoints) + clients + holders {
		first := i % len(c.Endpoints)
		err := w.addClient(slices.Concat(c.Endpoints[first:], c.Endpoints[:first]))
		if err != nil {
			w.closeClients()
			return nil, err
		}
	}
	watchers, others := w.clients[1:1+len(c.Endpoints)], w.clients[1+len(c.Endpoints):]
	for range c.Crowd {
		err := w.addClient(c.Endpoints[:1])
		if err != nil {
			w.closeClients()
			return nil, err
		}
	}
	ctx, w.stopWatchers = context.WithCancelCause(ctx)
	w.startWatchers(ctx, watchers)
	w.startCrowd(ctx, w.clients[len(w.clients)-c.Crowd:])
	ctx, w.stopCalls = context.WithCancel(ctx)
	w.startCalls(ctx, others[:clients])
	w.load.clients.Go(func() { w.listAndWatch(ctx, w.clients[0]) })
	w.startLeases(ctx, others[clients:])
	return w, nil
}

func (w *Workload) addClient(endpoints []string) error {
	cl, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints, DialOptions: w.config.DialOptions, MaxUnaryRetries: 1, Logger: zap.NewNop(),
		TLS: w.config.TLS, Username: w.config.Username, Password: w.config.Password,
	})
	if err == nil {
		w.clients = append(w.clients, cl)
	}
	return err
}

// put writes a key until that succeeds, and returns the revision.
func (w *Workload) put(ctx context.Context, key string) (int64, error) {
	for {
		call, cancel := context.WithTimeout(ctx, callWithin)
		resp, err := w.clients[0].Put(call, key, "marker")
		cancel()
		if err == nil {
			return resp.Header.Revision, nil
		}
		if w.pause(ctx) != nil {
			return 0, fmt.Errorf("put %s: %w", key, err)
		}
	}
}

func (w *Workload) pause(ctx context.Context) error {
	return clock.Sleep(ctx, max(w.config.Pause, pollPauseMin))
}

func (w *Workload) firstGroup() group { return group(w.config.Number * groupsMax) }

func (w *Workload) prefix() string { return w.firstGroup().prefix() }

// lastKey is written at the end, so that the watchers know when they have everything.
func (w *Workload) lastKey() string { return w.prefix() + "~" }

// Seen returns the revision up to which all watchers have received the changes.
func (w *Workload) Seen() int64 {
	seen := w.watchers[0].reached.Load()
	for _, other := range w.watchers {
		seen = min(seen, other.reached.Load())
	}
	return seen
}

// Compact compacts the history that all watchers have received, and returns the revision. It returns 0 if there is
// nothing to compact. It must not run concurrently with itself or with Check.
func (w *Workload) Compact(ctx context.Context) (int64, error) {
	seen := w.Seen()
	if seen <= w.confirmed {
		return 0, nil
	}
	repeated := seen == w.compacted
	w.compacted = seen // a failed call may take effect too
	_, err := w.clients[0].Compact(ctx, seen)
	if err == nil || repeated && errors.Is(err, rpctypes.ErrCompacted) {
		w.confirmed, err = seen, nil
	}
	return seen, err
}

// Stop ends the calls, and waits for those that have begun. The watchers continue until Check or Close.
func (w *Workload) Stop() {
	w.stopCalls()
	w.load.clients.Wait()
	w.holding.clients.Wait()
}

// EarlyExpiries returns the findings about leases that need no working cluster. It may be called after Stop.
func (w *Workload) EarlyExpiries() []string { return slices.Clone(w.holding.findings) }

// Abort is like Close, and returns the findings that need no cluster. It replaces Check when writes are about to be lost.
func (w *Workload) Abort() []string {
	w.Close()
	findings := slices.Concat(w.EarlyExpiries(), w.lister.firstFindings(), inOrder(w.load.history))
	furthest := slices.MaxFunc(w.watchers, func(a, b *watcher) int { return len(a.changes) - len(b.changes) })
	for _, one := range w.watchers {
		findings = append(findings, truthOf(furthest.changes[:len(one.changes)]).watched(one)...)
	}
	return append(findings, truthOf(furthest.changes).prevs()...)
}

// String counts the calls. It may be called after Stop.
func (w *Workload) String() string {
	return fmt.Sprintf("%d calls, %d without an answer, %d leases", len(w.load.history)+len(w.load.looks), w.load.unknown, w.holding.ended)
}

// Close ends all clients.
func (w *Workload) Close() {
	w.stopWatchers(errClosed)
	w.closeClients()
	w.Stop()
	w.watching.Wait()
}

func (w *Workload) closeClients() {
	for _, cl := range w.clients {
		_ = cl.Close() // the error is that of a canceled context
	}
}
