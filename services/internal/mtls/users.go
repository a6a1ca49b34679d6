package mtls

import (
	"crypto/x509"
	"fmt"
	"slices"

	"github.com/quartet-kv/quartet/services/lib/certs"
)

// serverNames are the common names that `quartet certs` gives to servers. An operator who allows one of them means
// that server, and not a user of the same name.
var serverNames = []string{"quartet", "quartet-member", RoleConsensusd, RoleStored, RoleLeased, RoleGatewayd, "nats"}

// refuseUser returns an error if the caller presents a user's certificate whose common name is not in allowedCNs.
// Users and peers can share a CA, but calls between daemons bypass auth.
func refuseUser(chain []*x509.Certificate, allowedCNs []string) error {
	if len(chain) == 0 || !certs.IsUser(chain[0]) {
		return nil
	}
	name := chain[0].Subject.CommonName
	if slices.Contains(allowedCNs, name) && !slices.Contains(serverNames, name) {
		return nil
	}
	return fmt.Errorf("the certificate belongs to the user %q, and this port bypasses auth; use a peer's or daemon's certificate; "+
		"a member admits a user only if --peer-cert-allowed-cn lists the name, and no server's certificate has that name", name)
}
