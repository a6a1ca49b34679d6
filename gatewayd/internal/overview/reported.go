package overview

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/diagnosis"
)

// addReported adds what the processes have found themselves. An unreachable address gets one finding that lists the daemons.
// Any other finding gets its process in the subject. daemons has the responses of c.Members. local has the findings of
// this process, whose gateway has the name self. They count even if no daemon has passed them on.
func (all *findings) addReported(c *gatewaypb.Cluster, daemons []answers, gateways map[string]*storepb.GatewayState, self string, local []*gatewaypb.Finding) {
	const here = "this gateway"
	holders := map[string][]string{} // by subject and detail; daemons share processes and files
	var addresses diagnosis.List     // one for each subject and detail
	add := func(holder, daemon string, found []*gatewaypb.Finding) {
		for _, f := range found {
			key := f.Subject + f.Detail
			switch known := holders[key]; {
			case diagnosis.Unreachable.Is(f):
				if known == nil {
					addresses = append(addresses, f)
				}
				holders[key] = append(known, daemon)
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
	details := map[string][]string{} // by subject
	for _, f := range addresses {
		names := slices.Compact(slices.Sorted(slices.Values(holders[f.Subject+f.Detail])))
		details[f.Subject] = append(details[f.Subject], strings.Join(names, ", ")+" "+f.Detail)
	}
	for _, subject := range slices.Sorted(maps.Keys(details)) {
		all.Forward(addresses[0], subject, strings.Join(details[subject], "; "))
	}
}
