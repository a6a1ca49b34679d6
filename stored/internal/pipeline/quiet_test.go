package pipeline

import (
	"math"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

func TestStoreBuildsEventsForAWhileAfterEachReason(t *testing.T) {
	for reason, response := range map[string]*consensuspb.DeliverResponse{
		"it publishes": {Publish: true},
		"a new term":   {Term: 1},
	} {
		p := newRig(t, rowstoretest.Memory(t), math.MaxInt64)
		plain := &consensuspb.DeliverResponse{}
		if p.quiet(plain, 0) {
			t.Fatal("a store without a bus is quiet")
		}
		p.HasBus = true
		if !p.quiet(plain, 0) {
			t.Fatal("a store builds events that nobody needs")
		}
		if p.quiet(response, time.Hour) || p.quiet(plain, time.Hour+eventsLinger-1) {
			t.Errorf("%s: the store is quiet", reason)
		}
		if !p.quiet(plain, time.Hour+eventsLinger) {
			t.Errorf("%s: the store still builds events", reason)
		}
	}
}
