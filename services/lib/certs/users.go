package certs

import (
	"crypto/x509"
	"slices"
)

// RoleUser marks the certificate of a user. It grants no call between daemons.
const RoleUser = "quartet-user"

// IsUser reports whether `quartet certs` has issued cert to a user.
//
// The certificates of releases up to 0.9.0 lack RoleUser. They are recognized if this package has created their CA:
// among its certificates, only a user's is valid for servers although it names neither a host nor a role.
func IsUser(cert *x509.Certificate) bool {
	roles := cert.Subject.OrganizationalUnit
	if len(roles) > 0 {
		return slices.Contains(roles, RoleUser)
	}
	return cert.Issuer.CommonName == authorityCommonName &&
		len(cert.DNSNames)+len(cert.IPAddresses) == 0 &&
		slices.Contains(cert.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
}
