package gatewayd

import (
	"net"
	"strconv"
)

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
