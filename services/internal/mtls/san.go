package mtls

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"strings"
)

// verifySAN is etcd's check between members: a peer must connect from an address that the subject
// alternative names of its certificate cover. etcd's transport package offers the check only on
// listeners that it opens itself, and those have no connection limit.
func verifySAN(ctx context.Context, certs []*x509.Certificate, remote net.Addr) error {
	if from, isTCP := remote.(*net.TCPAddr); isTCP && len(certs) > 0 && !coversAddress(ctx, certs[0], from.IP) {
		return fmt.Errorf("the peer's certificate is not valid for its address %s", from.IP)
	}
	return nil
}

// coversAddress follows etcd's rules. A certificate without names covers every address. Otherwise ip must be one
// of its addresses, or resolve to one of its DNS names, or one of its DNS names must resolve to ip.
func coversAddress(ctx context.Context, cert *x509.Certificate, ip net.IP) bool {
	if slices.ContainsFunc(cert.IPAddresses, ip.Equal) {
		return true
	}
	if len(cert.DNSNames) == 0 {
		return len(cert.IPAddresses) == 0
	}
	hosts, _ := net.DefaultResolver.LookupAddr(ctx, ip.String()) // a failed lookup matches nothing
	for _, host := range hosts {
		host = strings.TrimSuffix(host, ".")
		for _, name := range cert.DNSNames {
			if host == name || strings.HasPrefix(name, "*.") && strings.HasSuffix(host, name[1:]) {
				return true
			}
		}
	}
	for _, name := range cert.DNSNames {
		if strings.HasPrefix(name, "*.") {
			continue
		}
		if ips, _ := net.DefaultResolver.LookupIP(ctx, "ip", name); slices.ContainsFunc(ips, ip.Equal) {
			return true
		}
	}
	return false
}
