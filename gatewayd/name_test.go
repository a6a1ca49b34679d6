package gatewayd

import (
	"context"
	"encoding/binary"
	"net"
	"strings"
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

// resolverWith returns a resolver whose server, in memory, responds to each query with PTR records of the names.
func resolverWith(names []string) *net.Resolver {
	const lengthBytes = 2
	const headerBytes = 12
	const typeAndClassBytes = 4
	serve := func(conn net.Conn) {
		defer conn.Close()
		query := make([]byte, 512)
		_, err := conn.Read(query)
		if err != nil {
			return
		}
		query = query[lengthBytes:]
		question, _, _ := strings.Cut(string(query[headerBytes:]), "\x00")
		response := []byte{query[0], query[1], 0x81, 0x80, 0, 1, 0, byte(len(names)), 0, 0, 0, 0}
		response = append(response, query[headerBytes:][:len(question)+1+typeAndClassBytes]...)
		for _, name := range names {
			response = append(response, 0xc0, headerBytes, 0, 12, 0, 1, 0, 0, 0, 0, 0, byte(len(name)+2))
			for label := range strings.SplitSeq(name+".", ".") {
				response = append(append(response, byte(len(label))), label...)
			}
		}
		_, _ = conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(response))), response...))
	}
	return &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go serve(server)
		return client, nil
	}}
}

// /etc/hosts lists 127.0.0.1, as it lists the address of a container.
func TestReverseNameComesFromDNSAndIsUnambiguous(t *testing.T) {
	for records, want := range map[string]string{
		"app_gatewayd_2.app_daemons":      "app_gatewayd_2",
		"app-gatewayd-2":                  "app-gatewayd-2",
		"gatewayd.app app-gatewayd-2.app": "",
		"":                                "",
	} {
		got, err := reverseName(resolverWith(strings.Fields(records)), "127.0.0.1")
		if got != want || (err != nil) != (want == "") {
			t.Errorf("with the records %q, the name is %q (%v), want %q", records, got, err, want)
		}
	}
}
