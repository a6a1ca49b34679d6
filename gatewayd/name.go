package gatewayd

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

// nameLookupMax limits how long --name-from-dns delays the start.
const nameLookupMax = 3 * time.Second

// defaultName returns the name of a gateway that listens at addr on the named host. The name owns a session, so it
// must be unique and must survive a restart. A listener on all interfaces has its port to itself, and so needs no IP
// address in the name. The port also keeps the name apart from that of a member that is named after the host.
func defaultName(host string, addr net.Addr) string {
	tcp, ok := addr.(*net.TCPAddr)
	if ok && tcp.IP.IsUnspecified() {
		return host + ":" + strconv.Itoa(tcp.Port)
	}
	return host + "/" + addr.String()
}

// reverseName returns the first label of the reverse DNS record of a host's first IPv4 address. Docker responds with
// CONTAINER.NETWORK. Several records are an error, because some may be aliases that other gateways share.
func reverseName(resolver *net.Resolver, host string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), nameLookupMax)
	defer cancel()
	addrs, err := resolver.LookupNetIP(ctx, "ip4", host)
	if err != nil {
		return "", err
	}
	// Go's resolver prefers /etc/hosts, where Docker lists the container's ID. The IPv4-mapped form of the address
	// matches no line of that file, and results in the same DNS query.
	names, err := resolver.LookupAddr(ctx, netip.AddrFrom16(addrs[0].As16()).String())
	if err != nil {
		return "", err
	}
	if len(names) != 1 {
		return "", fmt.Errorf("%s has %d reverse records", addrs[0].Unmap(), len(names))
	}
	label, _, _ := strings.Cut(names[0], ".")
	return label, nil
}
