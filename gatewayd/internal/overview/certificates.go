package overview

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/trust"
)

// expiryNotice is how long a certificate is reported before it expires, as in the alert QuartetCertificateExpires.
// It is shorter than the 30 days at which cert-manager renews by default.
const expiryNotice = 28 * 24 * time.Hour

// ExpiredCertificate returns a text if the certificate of the local client port has expired, and otherwise "".
func (s *Server) ExpiredCertificate() string {
	info, err := os.Stat(s.CertFile)
	if err != nil || !info.Mode().IsRegular() { // a pipe cannot be read again
		return ""
	}
	chain := trust.ReadCertificates(s.CertFile)
	if len(chain) == 0 || time.Now().Before(chain[0].NotAfter) || trust.Expiries()[s.CertFile] == 0 { // 0: no port uses the file
		return ""
	}
	return "the certificate of the client port has expired, so new connections fail"
}

// reportCertificates sets c.CertificatesExpire, and warns of each certificate that expires soon. A gateway's warning
// goes to its member. all has the responses of c.Members.
func reportCertificates(c *gatewaypb.Cluster, all []answers, gateways map[string]*storepb.GatewayState) {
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
				}
			}
		}
		report("", all[i].ordered.GetCertificates())
		report(" (at stored)", all[i].kept.GetCertificates())
		report(" (at leased)", all[i].lent.GetCertificates())
		for _, g := range c.Gateways {
			if g.Member == cmp.Or(m.Name, m.Id) {
				report(" (at gateway "+g.Name+")", gateways[g.Name].GetCertificates())
			}
		}
	}
}
