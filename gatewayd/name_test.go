package gatewayd

import (
	"net"
	"testing"
)

func TestDefaultNamesAreShortAndDistinct(t *testing.T) {
	for want, addr := range map[string]net.Addr{
		"node:2379":          &net.TCPAddr{IP: net.IPv6unspecified, Port: 2379},
		"node:2380":          &net.TCPAddr{IP: net.IPv4zero, Port: 2380},
		"node/10.0.0.1:2379": &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 2379},
		"node/[::1]:2379":    &net.TCPAddr{IP: net.IPv6loopback, Port: 2379},
		"node/etcd.sock":     &net.UnixAddr{Net: "unix", Name: "etcd.sock"},
	} {
		if got := defaultName("node", addr); got != want {
			t.Errorf("the name for %v is %q, want %q", addr, got, want)
		}
	}
}
