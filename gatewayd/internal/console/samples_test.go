package console

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

func TestSamplesAreRatesOfTheLastHour(t *testing.T) {
	var s samples
	members := []*gatewaypb.Member{{Applied: 5, Behind: 2}, {Behind: 7}} // the second one is down
	for second := int64(0); second <= 7200; second += 10 {
		s.add(reading{time.Unix(second, 0), &gatewaypb.Cluster{Revision: 3 * second, Members: members}})
	}
	got := s.all()[0]
	want := sample{Unix: 3600, Writes: 3, Behind: 2}
	if got != want {
		t.Errorf("the oldest is %+v, want %+v", got, want)
	}
}

func TestSamplesCoverAllGateways(t *testing.T) {
	cluster := &gatewaypb.Cluster{Gateways: []*gatewaypb.Gateway{
		{Load: &gatewaypb.GatewayLoad{Requests: 10, Latency: &gatewaypb.Latency{Writes: 3, WriteSeconds: 1, Reads: 10, ReadSeconds: 1}}},
		{Load: &gatewaypb.GatewayLoad{Requests: 5, Latency: &gatewaypb.Latency{Writes: 1, WriteSeconds: 1}}},
		{Load: &gatewaypb.GatewayLoad{Requests: 2}}, // release 0.5.0
		{}, // has not reported
	}}
	var s samples
	s.add(reading{time.Unix(0, 0), cluster})
	s.add(reading{time.Unix(10, 0), cluster})
	want := sample{Unix: 10, Requests: 17, ReadMillis: 100, WriteMillis: 500}
	if s.all()[0] != want {
		t.Errorf("got %+v, want %+v", s.all()[0], want)
	}
}

func TestP99CoversAllGateways(t *testing.T) {
	cluster := &gatewaypb.Cluster{}
	var s samples
	s.add(reading{time.Unix(0, 0), cluster})
	for i, step := range []struct {
		added       *gatewaypb.Latency
		read, write float64
	}{
		{&gatewaypb.Latency{Reads: 99, ReadBuckets: []int64{32: 99}, Writes: 98, WriteBuckets: []int64{40: 98}}, 0.256, 1.024},
		{&gatewaypb.Latency{Reads: 1, ReadBuckets: []int64{60: 1}, Writes: 2, WriteBuckets: []int64{48: 1, 60: 1}}, 0.256, 4.096},
		{&gatewaypb.Latency{Writes: 50}, 0.256, 0}, // release 0.6.0
	} {
		cluster.Gateways = append(cluster.Gateways, &gatewaypb.Gateway{Load: &gatewaypb.GatewayLoad{Latency: step.added}})
		s.add(reading{time.Unix(int64(i+1), 0), cluster})
		got := s.all()[i]
		if got.ReadP99Millis != step.read || got.WriteP99Millis != step.write {
			t.Errorf("with %d gateways, got %+v, want %v and %v", i+1, got, step.read, step.write)
		}
	}
}

// fleetOf is an overview that counts the reports which it has read.
type fleetOf struct {
	gatewaypb.UnimplementedOverviewServer
	gateways, read int
}

func (f *fleetOf) Get(context.Context, *gatewaypb.GetRequest) (*gatewaypb.Cluster, error) {
	f.read += f.gateways
	return &gatewaypb.Cluster{Revision: 1, Gateways: slices.Repeat([]*gatewaypb.Gateway{{}}, f.gateways)}, nil
}

func TestTrafficOfAnIdleConsoleDoesNotGrowWithTheGateways(t *testing.T) {
	for _, gateways := range []int{10, 100} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			overview := &fleetOf{gateways: gateways}
			_ = New(Config{}, Deps{Overview: overview}).Run(ctx)
			if overview.read < 3000 || overview.read > 6000 {
				t.Errorf("the console has read %d reports of %d gateways in an hour, want about one per second", overview.read, gateways)
			}
		})
	}
}
