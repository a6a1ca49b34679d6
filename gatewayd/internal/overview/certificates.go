package overview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/diagnosis"
)

// expiryNotice is how long a certificate is reported before it expires, as in the alert QuartetCertificateExpires.
// It is shorter than the 30 days at which cert-manager renews by default.
const expiryNotice = 28 * 24 * time.Hour

// addReported adds what the processes have found themselves. An unreachable address gets one finding that lists the daemons.
// Any other finding gets its process in the subject. daemons has the responses of c.Members. local has the findings of
// this process, whose gateway has the name self. They count even if no daemon has passed them on.
func (all *findings) addReported(c *gatewaypb.Cluster, daemons []answers, gateways map[string]*storepb.GatewayState, self string, local []*gatewaypb.Finding) {
	holders := map[string][]string{} // by subject and detail; daemons share processes and files
	var addresses diagnosis.List     // without duplicates
	add := func(holder, daemon string, found []*gatewaypb.Finding) {
		for _, f := range found {
			switch key := f.Subject + f.Detail; {
			case diagnosis.Unreachable.Is(f) && !slices.Contains(holders[key], daemon):
				if holders[key] = append(holders[key], daemon); len(holders[key]) == 1 {
					addresses = append(addresses, f)
				}
			case !diagnosis.Unreachable.Is(f) && !slices.Contains(holders[key], holder):
				holders[key] = append(holders[key], holder)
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
	passedOn := func(f *gatewaypb.Finding) bool {
		return holders[f.Subject+f.Detail] != nil && !diagnosis.Unreachable.Is(f)
	}
	add("this gateway", "gatewayd "+self, slices.DeleteFunc(local, passedOn))
	details := map[string][]string{} // by subject
	for _, f := range addresses {
		details[f.Subject] = append(details[f.Subject], strings.Join(holders[f.Subject+f.Detail], ", ")+" "+f.Detail)
	}
	for _, subject := range slices.Sorted(maps.Keys(details)) {
		all.Forward(addresses[0], subject, strings.Join(details[subject], "; "))
	}
}

// addCertificates sets c.CertificatesExpire, and reports each certificate that expires soon, also in the warning of its
// member. A gateway's certificate counts for the member to which it is bound. daemons has the responses of c.Members.
func (all *findings) addCertificates(c *gatewaypb.Cluster, daemons []answers, gateways map[string]*storepb.GatewayState) {
	for i, m := range c.Members {
		reported := map[string]bool{} // daemons share files
		report := func(holder string, expiries map[string]int64) {
			for _, source := range slices.Sorted(maps.Keys(expiries)) {
				c.CertificatesExpire = min(cmp.Or(c.CertificatesExpire, expiries[source]), expiries[source])
				end := time.Unix(expiries[source], 0)
				text := fmt.Sprintf("uses a certificate that is valid until %s: %s", end.UTC().Format(time.RFC3339), source)
				if time.Until(end) < expiryNotice && !reported[text] {
					reported[text] = true
					addWarning(m, oneLine(text+holder))
					all.Add(diagnosis.CertificateExpires, cmp.Or(m.Name, m.Id), text+holder)
				}
			}
		}
		report("", daemons[i].ordered.GetCertificates())
		report(" (at stored)", daemons[i].kept.GetCertificates())
		report(" (at leased)", daemons[i].lent.GetCertificates())
		for _, g := range c.Gateways {
			if g.Member == cmp.Or(m.Name, m.Id) {
				report(" (at gateway "+g.Name+")", gateways[g.Name].GetCertificates())
			}
		}
	}
}
