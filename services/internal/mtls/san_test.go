package mtls

import (
	"context"
	"crypto/x509"
	"errors"
	"net"
	"strings"
	"testing"
)

func TestRefusalNamesTheFailedLookups(t *testing.T) {
	resolver := &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("no name server")
	}}
	certs := []*x509.Certificate{{DNSNames: []string{"m0.example.test"}}}
	err := verifySAN(t.Context(), resolver, certs, &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)})
	for _, lookup := range []string{"lookup m0.example.test", "lookup 1.2.0.192.in-addr.arpa"} {
		if err == nil || !strings.Contains(err.Error(), lookup) {
			t.Errorf("%q is not in %v", lookup, err)
		}
	}
}
