package lessor

import (
	"testing"
)

// After a claim, the lessor starts its leases over several passes. Another primary may have shortened their checkpoints.
func TestLookaheadRepeatsNoDeadlineOfAnEarlierClaim(t *testing.T) {
	b := primary(t, granted(1, 100))
	b.renew(1)
	before := *b.leases[1]
	b.loseAndRegainClaim()
	l := b.leases[1]
	l.started = before.started
	l.promised = before.promised
	l.remaining = 5
	ttl, known := b.ttlAhead(1)
	if known {
		t.Errorf("a renewal would get %d seconds", ttl)
	}
}
