package overview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

// addReported adds what the processes have found themselves. An unreachable address gets one finding, from one of the daemons.
// Any other finding gets its process in the subject. daemons has the responses of c.Members. local has the findings of
// this process, whose gateway has the name self. They count even if no daemon has passed them on.
func (all *findings) addReported(c *gatewaypb.Cluster, daemons []answers, gateways map[string]*storepb.GatewayState, self string, local []*gatewaypb.Finding) {
	const here = "this gateway"
	holders := map[string][]string{}             // by subject and detail; daemons share processes and files
	addresses := map[string]*gatewaypb.Finding{} // by subject: the last report, so a gateway's report takes precedence
	reporters := map[string][]string{}           // by subject: the daemons that cannot reach the address, in the order of their reports
	add := func(holder, daemon string, found []*gatewaypb.Finding) {
		for _, f := range found {
			key := f.Subject + f.Detail
			switch known := holders[key]; {
			case diagnosis.Unreachable.Is(f):
				addresses[f.Subject] = f
				reporters[f.Subject] = append(slices.DeleteFunc(reporters[f.Subject], func(name string) bool { return name == daemon }), daemon)
			case !slices.Contains(known, holder) && (holder != here || known == nil):
				holders[key] = append(known, holder)
				all.Forward(f, f.Subject+" of "+holder, f.Detail)
			}
		}
	}
	for i, m := range c.Members {
		name := cmp.Or(m.Name, m.Id)
		add(name, "consensusd "+name, daemons[i].ordered.GetFindings())
		add(name, "stored "+name, daemons[i].kept.GetFindings())
		add(name, "leased "+name, daemons[i].lent.GetFindings())
	}
	for _, name := range slices.Sorted(maps.Keys(gateways)) {
		if time.Duration(gateways[name].AgeMs)*time.Millisecond <= silenceMax {
			add("gateway "+name, "gatewayd "+name, gateways[name].Findings)
		}
	}
	add(here, "gatewayd "+self, local)
	for _, subject := range slices.Sorted(maps.Keys(addresses)) {
		names := reporters[subject]
		detail := names[len(names)-1] + " " + addresses[subject].Detail
		if len(names) > 1 {
			detail += "; it is also unreachable from " + names[0]
		}
		if len(names) > 2 {
			detail += fmt.Sprintf(" and %d more", len(names)-2)
		}
		all.Forward(addresses[subject], subject, detail)
	}
}
