package simulation

import (
	"context"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// evictingBytes is the size of a value that displaces all earlier revisions from a gateway's ring.
	evictingBytes = 400 * kib
	// feedSettles is the time in which a disturbed change feed delivers a batch.
	feedSettles = 5 * time.Second
)

// checkHandover stops a gateway while one of its watchers is behind, and another is quiet behind a compaction. Both must
// continue with their next event. It runs without other faults.
func (o *operator) checkHandover() {
	const behindKey, quietKey = "handover/behind", "handover/quiet"
	hosts := slices.Concat(o.currentMembers(), o.gateways)
	m := pick(o.r, hosts...)
	o.journal.say("%s hands its watchers over", m)
	o.deadline = time.Now().Add(serviceWithin)
	ctx, cancel := context.WithDeadline(context.Background(), o.deadline)
	defer cancel()
	put := func(key string, bytes int) (revision int64) {
		o.until("a write", func(ctx context.Context) error {
			resp, err := o.client.Put(ctx, key, strings.Repeat("v", bytes))
			if err == nil {
				revision = resp.Header.Revision
			}
			return err
		})
		return revision
	}
	client := o.newClient(m)
	defer client.Close()
	quiet := client.Watch(ctx, quietKey)
	time.Sleep(feedSettles)
	put("handover/other", 1)
	missed := put(behindKey, 1)
	put("handover/other", evictingBytes)
	_, _ = o.client.Compact(ctx, missed) // the checks also hold without it
	time.Sleep(feedSettles)

	o.delayStores(slices.Max(storeDelays))
	behind := client.Watch(ctx, behindKey, clientv3.WithRev(missed))
	client.SetEndpoints(endpointsOf(hosts)...)
	m.gateway.stop()
	o.delayStores(0)
	o.waitIntact()

	put(behindKey, 1)
	if got := o.nextEvent(behind); got != missed {
		o.fail("after a hand-over, a watcher from revision %d continued at revision %d", missed, got)
	}
	notesLost := m.runs == runsMember && len(o.currentMembers()) == 1 && !o.settings.HandoverProgress
	put(quietKey, 1)
	if o.nextEvent(quiet) == 0 && !notesLost {
		o.fail("a hand-over has canceled a quiet watcher")
	}
}

// nextEvent returns the revision of a watcher's next event, or 0 if the watcher ends.
func (o *operator) nextEvent(responses clientv3.WatchChan) int64 {
	for r := range responses {
		if len(r.Events) > 0 {
			return r.Events[0].Kv.ModRevision
		}
		if r.Err() == nil && !o.settings.HandoverProgress {
			o.fail("a watcher got a progress response that it had not asked for")
		}
	}
	return 0
}
