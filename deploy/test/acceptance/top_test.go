package acceptance

import (
	"regexp"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

func TestTopShowsTheClientsOfAllGateways(t *testing.T) {
	tier.Release.Require(t)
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

// The load of a cluster that only a backup uses is zero, but a user's read of the key that the backup polls counts.
func TestLoadOmitsThePollsOfABackup(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel() // it mostly waits
	onFresh(t, harness.Options{Members: 1, Args: []string{"--cache-bytes=16MiB"}}, func(t *testing.T, tg *target) {
		ctx := newUsers(t, tg).ctx
		err := tg.Add("backup", "backup", "run", "--endpoints="+tg.Endpoints()[0], "--to="+t.TempDir(), "--temp-dir="+t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		// Only the requests for the report remain. They have no key, and come from one connection.
		report := func() *gatewaypb.LoadReport {
			r, _ := gatewaypb.NewLoadClient(tg.conn).Get(ctx, &gatewaypb.LoadRequest{}) // the caller repeats after a failure
			return r
		}
		eventually(ctx, t, "a report with the backup's watcher and without its requests", func() bool {
			r := report()
			if len(r.GetGatewayLoads()) == 0 {
				return false
			}
			g := r.GatewayLoads[0]
			return g.Watchers == 1 && len(r.Keys) == 0 && len(r.Clients) == 1 && g.Cache.GetHits()+g.StoreReads == 0
		})
		eventually(ctx, t, "a report with the user's read", func() bool {
			_, err := pb.NewKVClient(tg.conn).Range(ctx, &pb.RangeRequest{Key: []byte{0}, CountOnly: true})
			return err == nil && len(report().GetKeys()) == 1
		})
	}, harness.Compact)
}
