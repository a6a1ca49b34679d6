package console

import (
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

func TestSamplesAreRatesOfTheLastHour(t *testing.T) {
	var s samples
	members := []*gatewaypb.Member{{Applied: 5, Behind: 2}, {Behind: 7}} // the second one is down
	for second := int64(0); second <= 7200; second += 10 {
		s.add(reading{time.Unix(second, 0), &gatewaypb.Cluster{Revision: 3 * second, Members: members}, float64(5 * second), time.Millisecond})
	}
	if got, want := s.all()[0], (sample{Unix: 3600, Writes: 3, Requests: 5, ReadMillis: 1, Behind: 2}); got != want {
		t.Errorf("the oldest is %+v, want %+v", got, want)
	}
}
