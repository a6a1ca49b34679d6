package acceptance

import (
	"regexp"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestTopShowsTheClientsOfAllGateways(t *testing.T) {
	tier.Long.Require(t)
	t.Parallel() // it mostly waits
	onFresh(t, harness.Options{Members: 3, Args: []string{"--bcrypt-cost=4"}}, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		for _, name := range []string{"writer", "watcher", "holder"} {
			u.add(name, perm(authpb.READWRITE, "/", "0"))
		}
		u.enable()
		second, err := dial(tg.Endpoints()[1])
		u.must(nil, err)
		defer second.Close()

		// The watcher never reads its events.
		watch, err := pb.NewWatchClient(tg.conn).Watch(u.as("watcher"))
		u.must(nil, err)
		create := &pb.WatchCreateRequest{Key: []byte("/app/"), RangeEnd: []byte("/app0")}
		for range 100 {
			u.must(nil, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
			u.must(watch.Recv())
		}
		keepAlive, err := pb.NewLeaseClient(tg.conn).LeaseKeepAlive(u.as("holder"))
		u.must(nil, err)

		top := func(user string, args ...string) (string, error) {
			return tg.Quartet(u.ctx, append([]string{"top", "--endpoints=" + tg.Endpoints()[2], "--user=" + user + ":" + user}, args...)...)
		}
		writer := u.as("writer")
		for _, want := range []string{
			`^3 gateways`, `127.0.0.1:\d+ +writer +/app/a/b/\n`, ` /app/a/b/\\x1b\n`, ` holder\n`, `blocked +127.0.0.1:\d+ +watcher +\[/app/, /app0\)`,
		} {
			eventually(u.ctx, t, want, func() bool {
				u.must(pb.NewKVClient(second).Put(writer, &pb.PutRequest{Key: []byte("/app/a/b/\x1b"), Value: make([]byte, 64<<10)}))
				u.must(nil, keepAlive.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
				out, err := top("root")
				return err == nil && regexp.MustCompile(want).MatchString(out)
			})
		}
		if out, err := top("root", "--sort=events", "-w", "json"); !strings.Contains(out, `"users":[{"name":"watcher",`) {
			t.Errorf("by events: %s, %v", out, err)
		}
		if out, err := top("writer"); err == nil || !strings.Contains(out+err.Error(), "permission denied") {
			t.Errorf("without the root role: %s, %v", out, err)
		}
	}, harness.Compact)
}
