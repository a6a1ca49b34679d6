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
		s.add(reading{time.Unix(second, 0), &gatewaypb.Cluster{Revision: 3 * second, Members: members}, float64(5 * second), time.Millisecond, Written{}})
	}
	if got, want := s.all()[0], (sample{Unix: 3600, Writes: 3, Requests: 5, ReadMillis: 1, Behind: 2}); got != want {
		t.Errorf("the oldest is %+v, want %+v", got, want)
	}
}

func TestWriteLatencyIsTheMeanSinceTheSampleBefore(t *testing.T) {
	var s samples
	for i, w := range []Written{{100, time.Second}, {104, 2 * time.Second}, {104, 2 * time.Second}} {
		s.add(reading{at: time.Unix(int64(i), 0), cluster: &gatewaypb.Cluster{}, written: w})
	}
	if got := s.all(); got[0].WriteMillis != 250 || got[1].WriteMillis != 0 {
		t.Errorf("got %+v, want 250 ms and then none", got)
	}
}
