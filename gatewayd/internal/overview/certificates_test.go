package overview

import (
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

func TestEachFindingAboutAPortNamesItsProcessOnce(t *testing.T) {
	about := func(details ...string) (all []*gatewaypb.Finding) {
		for _, detail := range details {
			all = append(all, &gatewaypb.Finding{Subject: "port", Detail: detail})
		}
		return all
	}
	var found findings
	found.addReported(
		&gatewaypb.Cluster{Members: []*gatewaypb.Member{{Name: "m1"}, {Name: "m2"}, {Name: "down"}}},
		[]answers{
			{ordered: &consensuspb.Status{Findings: about("a", "a")}, kept: &storepb.Status{Findings: about("a", "b")}},
			{lent: &leasepb.Status{Findings: about("a")}},
			{},
		},
		map[string]*storepb.GatewayState{"g": {Findings: about("c")}, "dead": {Findings: about("d"), AgeMs: 2 * silenceMax.Milliseconds()}},
		"g", about("a", "c", "e", "e"),
	)
	var got []string
	for _, f := range found.List {
		got = append(got, f.Subject+": "+f.Detail)
	}
	want := []string{"port of m1: a", "port of m1: b", "port of m2: a", "port of gateway g: c", "port of this gateway: e"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
