package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/balancer"
)

func TestEtcdGatewayStartIsTheBalancer(t *testing.T) {
	for _, line := range []string{
		"start --listen-addr=127.0.0.1:1 --endpoints=a:2 --retry-delay=1s --discovery-srv=example.test" +
			" --discovery-srv-name=a --insecure-discovery --trusted-ca-file=ca.crt",
		"--endpoints=a:2 --listen-addr=127.0.0.1:1 start",
		"--discovery-srv-name start --endpoints a:2 start --listen-addr 127.0.0.1:1 ignored",
	} {
		root := command()
		cmd, flags, err := root.Find(arguments(root, strings.Fields("/usr/local/bin/etcd gateway "+line)))
		if err == nil {
			err = cmd.ParseFlags(flags)
		}
		if err == nil {
			err = cmd.ValidateArgs(cmd.Flags().Args())
		}
		if err != nil || cmd.Name() != "balancer" || cmd.Flag("listen-addr").Value.String() != "127.0.0.1:1" {
			t.Errorf("%s: the command is %q with %q: %v", line, cmd.Name(), flags, err)
		}
	}
}

func TestBalancerEndpoints(t *testing.T) {
	got, err := parseEndpoints([]string{"a:1", "https://b:2/", "[::1]:3"})
	if want := []balancer.Endpoint{{Host: "a", Port: 1}, {Host: "b", Port: 2}, {Host: "::1", Port: 3}}; err != nil || !slices.Equal(got, want) {
		t.Errorf("parsed %v, %v", got, err)
	}
	for _, bad := range [][]string{nil, {"a"}, {"http://a"}, {":1"}, {"a:0"}, {"a:65536"}, {"a:1", "unix:socket"}, {"u:secret@a:1"}} {
		if _, err := parseEndpoints(bad); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v", bad, err)
		}
	}
}
