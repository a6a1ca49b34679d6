package cli

import (
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/consensusd"
)

// printedStartFlags returns both outputs for a new member "b". Of the other members, only "a" belongs in its lists.
func printedStartFlags() (out, hints string) {
	members := []*pb.Member{
		{ID: 1, Name: "a", PeerURLs: []string{"http://a:1", "http://a:2"}},
		{ID: 2, Name: "b", PeerURLs: []string{"http://old:1"}},
		{ID: 3, Name: "c", PeerURLs: []string{"http://3" + asideDomain + ":1"}},
		{ID: 4, PeerURLs: []string{"http://unstarted:1"}},
		{ID: 5, PeerURLs: []string{"http://b:1"}},
	}
	var stdout, stderr strings.Builder
	printStartFlags(&stdout, &stderr, "", "b", members[4], members)
	return stdout.String(), stderr.String()
}

func TestStartFlagsKeepTheOutputThatScriptsRead(t *testing.T) {
	const want = "start it with an empty data directory and these flags:\n" +
		"  --name b --initial-advertise-peer-urls http://b:1 --initial-cluster-state existing --initial-cluster a=http://a:1,a=http://a:2,b=http://b:1\n"
	out, _ := printedStartFlags()
	if out != want {
		t.Errorf("got\n%swant\n%s", out, want)
	}
}

func TestConsensusdAcceptsItsStartFlags(t *testing.T) {
	_, hints := printedStartFlags()
	parse := func(variables map[string]string) (consensusd.Config, error) {
		line := os.Expand(strings.Split(hints, "\n")[1], func(name string) string { return variables[name] })
		config := consensusd.DefaultConfig()
		flags := pflag.NewFlagSet("consensusd", pflag.ContinueOnError)
		config.AddFlags(flags)
		err := flags.Parse(strings.Fields(line))
		if err != nil {
			return config, err
		}
		return config, config.Validate()
	}
	want := []consensusd.Member{
		{Name: "a", PeerURLs: []string{"http://a:1", "http://a:2"}},
		{Name: "b", PeerURLs: []string{"http://b:1"}, Store: "b:2", Lease: "b:3"},
	}
	config, err := parse(map[string]string{"STORE": "b:2", "LEASE": "b:3"})
	if err != nil || !config.Join || config.Name != "b" || !reflect.DeepEqual(config.Members, want) {
		t.Errorf("%sgot %+v: %v", hints, config, err)
	}
	_, err = parse(nil)
	if err == nil {
		t.Error("consensusd accepts the flags without the addresses of stored and leased")
	}
}
