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

// expiryNotice is how long a certificate is reported before it expires, as in the alert QuartetCertificateExpires.
// It is shorter than the 30 days at which cert-manager renews by default.
const expiryNotice = 28 * 24 * time.Hour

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
