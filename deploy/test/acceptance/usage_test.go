package acceptance

import (
	"fmt"
	"regexp"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

func TestUsageNeedsRootAndSkipsADeadStore(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	onFresh(t, harness.Options{Members: 3, Args: []string{"--bcrypt-cost=4"}}, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		for _, key := range []string{"/app/a/\x1b", "/app/a/\x1b", "/app/b/k", "other"} {
			u.must(pb.NewKVClient(tg.conn).Put(u.ctx, &pb.PutRequest{Key: []byte(key)}))
		}
		u.add("app", perm(authpb.READWRITE, "/", "0"))
		u.enable()
		expect := func(want, user string, args ...string) {
			eventually(u.ctx, t, want, func() bool {
				out, err := tg.Quartet(u.ctx, append([]string{"usage", "--endpoints=" + tg.Endpoints()[0], "--user=" + user + ":" + user}, args...)...)
				return regexp.MustCompile(want).MatchString(fmt.Sprint(out, err))
			})
		}
		expect(`(?s) 3 [^\n]* 4  \(all keys\)\n.* 2 +/app/a/\n.*MOST VERSIONS\n.* 2  /app/a/\\x1b\n`, "root")
		expect(`permission denied`, "app")
		expect(`a limit of 500`, "root", "--limit=501")
		u.must(nil, tg.Kill(u.ctx, "m2"))
		expect(`"total":{"name":"/app/","keys":2,`, "root", "/app/", "-w", "json")
	}, harness.Compact)
}
