package overview

import (
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

func TestAnotherGatewayIsAdvisedOnlyIfItWouldHelp(t *testing.T) {
	type gateways = []*gatewaypb.Gateway
	full := &gatewaypb.CPU{Utilization: 1, SaturatedSeconds: 20}
	light := &gatewaypb.CPU{Utilization: 0.3}
	hot := &gatewaypb.Gateway{Separate: true, Cpu: full}
	competing := &gatewaypb.Gateway{Separate: true, Cpu: &gatewaypb.CPU{Utilization: 1, SaturatedSeconds: 60, Contended: true}}
	for name, c := range map[string]struct {
		gateways         gateways
		consensus, store *gatewaypb.CPU
		want             bool
	}{
		"all are saturated":          {gateways{hot, hot}, light, light, true},
		"members without a report":   {gateways{hot}, nil, nil, true},
		"beside an idle member":      {gateways{hot, {Cpu: light}}, light, light, true},
		"one machine of two is busy": {gateways{hot, competing}, light, light, true},
		"all machines are busy":      {gateways{competing, competing}, light, light, false},
		"a short peak":               {gateways{{Separate: true, Cpu: &gatewaypb.CPU{Utilization: 1, SaturatedSeconds: 18}}}, light, light, false},
		"one of two is saturated":    {gateways{hot, {Separate: true, Cpu: light}}, light, light, false},
		"a gateway without a report": {gateways{hot, {Separate: true}}, light, light, false},
		"a consensusd is saturated":  {gateways{hot}, full, light, false},
		"a store is saturated":       {gateways{hot}, light, full, false},
		"only inside a member":       {gateways{{Cpu: full}}, nil, nil, false},
		"no gateway":                 {nil, light, light, false},
	} {
		var found findings
		found.addSaturation(&gatewaypb.Cluster{Gateways: c.gateways}, []answers{{}, {ordered: &consensuspb.Status{Cpu: c.consensus}, kept: &storepb.Status{Cpu: c.store}}})
		if found.Has(diagnosis.GatewaysSaturated) != c.want {
			t.Errorf("%s: the findings are %v", name, found.List)
		}
	}
}

// The gateways of `quartet up` are separate, and their reports can be older than those of the members in the same process.
func TestClusterInOneProcessGetsNoAdvice(t *testing.T) {
	for url, want := range map[string]bool{"inproc://m1": false, "http://m1:2380": true} {
		var found findings
		found.addSaturation(&gatewaypb.Cluster{
			Members:  []*gatewaypb.Member{{PeerUrls: []string{url}}},
			Gateways: []*gatewaypb.Gateway{{Separate: true, Cpu: &gatewaypb.CPU{SaturatedSeconds: 60}}},
		}, nil)
		if found.Has(diagnosis.GatewaysSaturated) != want {
			t.Errorf("%s: the findings are %v", url, found.List)
		}
	}
}

func TestSaturationDoesNotImpairTheCluster(t *testing.T) {
	var found findings
	found.addSaturation(&gatewaypb.Cluster{Gateways: []*gatewaypb.Gateway{
		{Separate: true, Cpu: &gatewaypb.CPU{SaturatedSeconds: 300}},
		{Separate: true, Cpu: &gatewaypb.CPU{SaturatedSeconds: 62.4}},
	}}, nil)
	f := found.List[0]
	if got := diagnosis.Line(f); got != "WARNING gateways: every separate gateway has used at least 80% of its CPU limit for 1m2s" {
		t.Errorf("the finding is %q", got)
	}
	unknown := &gatewaypb.Finding{Severity: f.Severity} // as the commands of release 0.9.0 see it
	if diagnosis.Impairs(f) || diagnosis.Impairs(unknown) {
		t.Error("the finding prevents the verdict Healthy")
	}
}

func TestCPUOfASilentGatewayIsUnknown(t *testing.T) {
	state := &storepb.GatewayState{Cpu: &gatewaypb.CPU{Utilization: 1}, AgeMs: silenceMax.Milliseconds()}
	if reportedCPU(state) == nil {
		t.Error("a recent report is ignored")
	}
	state.AgeMs++
	if reportedCPU(state) != nil || reportedCPU(nil) != nil {
		t.Error("an outdated or missing report counts")
	}
}
