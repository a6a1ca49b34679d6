package watch_test

import (
	"strings"
	"testing"
)

// clientv3 reads no response while it sends its cancels, so a full outbox must not stop them.
func TestCancelsPassAFullOutbox(t *testing.T) {
	const revisions = 20
	w := newWorld(t, outboxBytes(1))
	w.publish()
	c := w.client()
	c.watch(key("k"))
	for range revisions {
		w.put(put("k", strings.Repeat("v", 1<<20)))
	}
	for range 100_000 { // more than gRPC's windows hold
		c.cancelWatch(1 << 40)
	}
	requireSeen(t, c.events(revisions), w.store.expect("k", "", 2, false, false, false))
}
