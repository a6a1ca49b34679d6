package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/balancer"
)

func TestEtcdGatewayStartIsTheBalancer(t *testing.T) {
	root := command()
	cmd, flags, err := root.Find(arguments(root, strings.Fields("/usr/local/bin/etcd gateway start --listen-addr=127.0.0.1:1 --endpoints=a:2"+
		" --retry-delay=1s --discovery-srv=example.test --discovery-srv-name=a --insecure-discovery --trusted-ca-file=ca.crt")))
	if err == nil {
		err = cmd.ParseFlags(flags)
	}
	if err != nil || cmd.Name() != "balancer" || cmd.Flags().NArg() > 0 {
		t.Errorf("the command is %q with %q: %v", cmd.Name(), flags, err)
	}
}

func TestBalancerEndpoints(t *testing.T) {
	got, err := parseEndpoints([]string{"a:1", "https://b:2/", "[::1]:3"})
	if want := []balancer.Endpoint{{Host: "a", Port: 1}, {Host: "b", Port: 2}, {Host: "::1", Port: 3}}; err != nil || !slices.Equal(got, want) {
		t.Errorf("parsed %v, %v", got, err)
	}
	for _, bad := range [][]string{nil, {"a"}, {"http://a"}, {":1"}, {"a:0"}, {"a:65536"}, {"a:1", "unix:socket"}} {
		if _, err := parseEndpoints(bad); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}
