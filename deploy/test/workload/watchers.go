package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// askProgressEvery is how often a watcher asks how far it is.
	askProgressEvery = 500 * time.Millisecond
	crowdGathers     = time.Second
	// backlogRevisions is the number of revisions after which etcd splits a backlog. Only the header of such a
	// response may be ahead of the events.
	backlogRevisions = 1000
	// listerResponses is the number of responses that a watch after a list waits for.
	listerResponses = 3
)

// change is an event, as a watcher sees it.
type change struct {
	key, value string // an empty value is a deletion
	prev       string
	revision   int64
}

// watcher follows every change from the first one on. Its fields are for the
// others once it is done.
type watcher struct {
	name   string
	prefix string
	// silent is true if the watcher never asks for progress. It then accepts progress only if tolerant is true.
	silent, tolerant bool
	last             string // key whose change ends it
	changes          []change
	progress         int64 // it was told that it has everything up to here
	header           int64 // the highest revision that a header has covered, apart from those of a split backlog
	findings         []string
	reached          atomic.Int64 // revision of the newest change, for anybody
}

// startWatchers lets each client watch until the last key is written or ctx ends.
func (w *Workload) startWatchers(ctx context.Context, all []*clientv3.Client) {
	for _, cl := range all {
		one := &watcher{name: "the watcher at " + cl.Endpoints()[0], prefix: w.prefix(), last: w.lastKey()}
		w.watchers = append(w.watchers, one)
		w.watching.Go(func() { one.follow(ctx, cl, w.config.After+1) })
	}
}

// startCrowd starts watchers at the first endpoint. Their clients learn of the other endpoints after crowdGathers.
func (w *Workload) startCrowd(ctx context.Context, all []*clientv3.Client) {
	for i, cl := range all {
		one := &watcher{name: fmt.Sprint("watcher ", i, " of the crowd"), prefix: w.prefix(), last: w.lastKey()}
		one.silent, one.tolerant = true, w.config.HandoverProgress
		w.watchers = append(w.watchers, one)
		w.watching.Go(func() { one.follow(ctx, cl, w.config.After+1) })
		w.watching.Go(func() {
			err := clock.Sleep(ctx, crowdGathers)
			if err == nil {
				cl.SetEndpoints(w.config.Endpoints...)
			}
		})
	}
}

// follow records the changes from a revision on, until the last key is written or ctx ends.
func (w *watcher) follow(ctx context.Context, cl *clientv3.Client, from int64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	events := cl.Watch(ctx, w.prefix, clientv3.WithPrefix(), clientv3.WithRev(from), clientv3.WithPrevKV())
	tick := time.NewTicker(askProgressEvery)
	defer tick.Stop()
	if w.silent {
		tick.Stop()
	}
	for {
		select {
		case <-tick.C:
			_ = cl.RequestProgress(ctx) // an answer that does not come says nothing
		case resp, ok := <-events:
			if errors.Is(context.Cause(ctx), errClosed) {
				return
			}
			if !ok || resp.Err() != nil {
				w.finding("ended after revision %d: %v", w.reached.Load(), cmp.Or(resp.Err(), context.Cause(ctx)))
				return
			}
			if w.note(resp) {
				return
			}
		}
	}
}

// listAndWatch repeatedly reads the current revision, watches from the next one, and checks the first headers, until ctx
// ends. Such a watch often starts before the change feed has reached its gateway. Errors are no findings.
func (w *Workload) listAndWatch(ctx context.Context, cl *clientv3.Client) {
	w.lister.name = "a watcher after a list"
	for w.pause(ctx) == nil {
		call, cancel := context.WithTimeout(ctx, callWithin)
		list, err := cl.Get(call, w.prefix(), clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err == nil {
			w.lister.header = list.Header.Revision
			responses := cl.Watch(call, w.prefix(), clientv3.WithPrefix(), clientv3.WithRev(list.Header.Revision+1))
			for range listerResponses {
				w.lister.checkHeader(<-responses)
			}
		}
		cancel()
	}
}

// firstFindings returns at most findingsMax findings.
func (w *watcher) firstFindings() []string { return w.findings[:min(len(w.findings), findingsMax)] }

func (w *watcher) finding(format string, args ...any) {
	w.findings = append(w.findings, w.name+" "+fmt.Sprintf(format, args...))
}

// note records a response and checks its order. It reports whether the response has the change of the last key.
func (w *watcher) note(resp clientv3.WatchResponse) (ended bool) {
	if resp.IsProgressNotify() {
		if w.silent && !w.tolerant {
			w.finding("got a progress response that it had not asked for")
		}
		if resp.Header.Revision < w.progress {
			w.finding("went back from revision %d to %d", w.progress, resp.Header.Revision)
		}
		w.progress = resp.Header.Revision
		return false
	}
	w.checkHeader(resp)
	for i, e := range resp.Events {
		rev := e.Kv.ModRevision
		if rev <= w.progress {
			w.finding("got revision %d after it was told that it has everything up to %d", rev, w.progress)
		}
		if n := len(w.changes); i == 0 && n > 0 && rev <= w.changes[n-1].revision {
			w.finding("got revision %d after %d", rev, w.changes[n-1].revision)
		}
		c := change{key: string(e.Kv.Key), value: string(e.Kv.Value), revision: rev}
		if e.PrevKv != nil {
			c.prev = string(e.PrevKv.Value)
		}
		w.changes = append(w.changes, c)
		w.reached.Store(rev)
		if c.key == w.last { // leases go on ending after it
			return true
		}
	}
	return false
}

// checkHeader checks that a response carries all events up to its header, and no later event.
func (w *watcher) checkHeader(resp clientv3.WatchResponse) {
	header := resp.Header.GetRevision()
	revisions := make(map[int64]bool)
	for _, e := range resp.Events {
		revision := e.Kv.ModRevision
		revisions[revision] = true
		if revision <= w.header {
			w.finding("got revision %d after a response with the header %d", revision, w.header)
		}
		if revision > header {
			w.finding("got revision %d under the header %d", revision, header)
		}
	}
	if len(revisions) != backlogRevisions {
		w.header = max(w.header, header)
	}
}
