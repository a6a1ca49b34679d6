package mtls

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"
)

const (
	// lookupsMax limits the DNS lookups for one certificate. It allows for two attempts at each of three name servers.
	lookupsMax = 30 * time.Second
	// slowLookups is the duration of these lookups that causes a warning.
	slowLookups = time.Second
)

// verifySAN is etcd's check between members: a peer must connect from an address that the subject
// alternative names of its certificate cover. etcd's transport package offers the check only on
// listeners that it opens itself, and those have no connection limit.
//
// A certificate without names covers every address. Otherwise the address must be in the certificate, or
// resolve to one of its DNS names, or one of its DNS names must resolve to the address.
func verifySAN(ctx context.Context, resolver *net.Resolver, certs []*x509.Certificate, remote net.Addr) error {
	from, isTCP := remote.(*net.TCPAddr)
	if !isTCP || len(certs) == 0 {
		return nil
	}
	ips, names := certs[0].IPAddresses, certs[0].DNSNames
	if len(ips)+len(names) == 0 || slices.ContainsFunc(ips, from.IP.Equal) {
		return nil
	}
	refusal := fmt.Errorf("the peer's certificate is not valid for its address %s", from.IP)
	if len(names) == 0 {
		return refusal
	}
	// Both directions run in parallel, because reverse lookups of private addresses often fail slowly.
	ctx, cancel := context.WithTimeout(ctx, lookupsMax)
	defer cancel()
	results := make(chan error, 2)
	go func() { results <- matchReverse(ctx, resolver, names, from.IP) }()
	go func() { results <- matchForward(ctx, resolver, names, from.IP) }()
	for range cap(results) {
		err := <-results
		if err == nil {
			return nil
		}
		refusal = fmt.Errorf("%w; %s", refusal, err.Error()) // a wrapped timeout would not be logged
	}
	return refusal
}

// matchReverse returns nil if ip resolves to one of names, which may be wildcards.
func matchReverse(ctx context.Context, resolver *net.Resolver, names []string, ip net.IP) error {
	hosts, err := resolver.LookupAddr(ctx, ip.String())
	for _, host := range hosts {
		host = strings.TrimSuffix(host, ".")
		for _, name := range names {
			if host == name || (strings.HasPrefix(name, "*.") && strings.HasSuffix(host, name[1:])) {
				return nil
			}
		}
	}
	return cmp.Or(err, fmt.Errorf("the address resolves to %q", hosts))
}

// matchForward returns nil if one of names resolves to ip.
func matchForward(ctx context.Context, resolver *net.Resolver, names []string, ip net.IP) error {
	var failed error
	for _, name := range names {
		if strings.HasPrefix(name, "*.") {
			continue
		}
		ips, err := resolver.LookupIP(ctx, "ip", name)
		if slices.ContainsFunc(ips, ip.Equal) {
			return nil
		}
		failed = cmp.Or(failed, err)
	}
	return cmp.Or(failed, fmt.Errorf("none of %q resolves to the address", names))
}
