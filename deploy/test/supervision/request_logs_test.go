package supervision

import (
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

func TestRequestLogsNameTheCallerAndSurviveAKill(t *testing.T) {
	p := newPods(t, 1)
	p.start(0, 0, withPassword, "--audit-log-file=audit.log", "--experimental-warning-apply-duration=1ns", "--warning-unary-request-duration=1ns")
	p.awaitReady(0, 0)
	ctx, c := p.client(0, "secret")
	_, err := c.Put(ctx, "a\n\xff", "secret")
	must(t, err)
	_, err = c.Get(ctx, "unwritten", clientv3.WithPrefix())
	must(t, err)
	nested := clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpDelete("a", clientv3.WithPrefix())}, nil)
	_, err = c.Txn(ctx).If(clientv3.Compare(clientv3.Value("a"), "=", "secret")).Then(clientv3.OpPut("unwritten", "secret")).Else(nested).Commit()
	must(t, err)
	_, err = c.UserAdd(ctx, "app", "secret")
	must(t, err)
	_, err = v3lockpb.NewLockClient(c.ActiveConnection()).Lock(ctx, &v3lockpb.LockRequest{Name: []byte("lock")})
	must(t, err)
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, p.endpoints[0]+"/v3/kv/put", strings.NewReader(`{"key":"anNvbg=="}`))
	must(t, err)
	post.Header.Set("Grpc-Metadata-Quartet-Client-Address", "forged")
	refused, err := http.DefaultClient.Do(post)
	must(t, err)
	must(t, refused.Body.Close())
	_, err = c.MemberAddAsLearner(ctx, []string{"http://127.0.0.1:1"})
	must(t, err)
	p.servers[0].Kill()

	const client = `"client":"127\.0\.0\.1:\d+",`
	const root = client + `"user":"root","method":`
	expectLog(t, read(t, filepath.Join(p.dir, "audit.log")), "secret|unwritten|forged",
		root+`"Put","result":"ok","revision":2,"keys":\[{"op":"put","key":"a\\\\n\\\\xff"}]`,
		root+`"Txn".*"keys":\[{"op":"delete","key":"a","range_end":"b","deleted":1}],"succeeded":false`,
		root+`"UserAdd","result":"ok","target_user":"app"`,
		root+`"Txn".*"key":"lock/`,
		client+`"user":"","method":"Put","result":"failed".*"key":"json"`,
		root+`"MemberAdd","result":"ok","member":"\w+","peer_urls"`)
	expectLog(t, p.servers[0].Output(), "secret",
		`request stats.*Authenticate`,
		`took too long.*KV/Put.*remote\W+127\.0\.0\.1:\d+\W+user\W+root.*request_bytes\W+13\b.*commit`,
		`took too long.*KV/Range.*key\W+unwritten\W+range_end\W+unwritteo.*read_index`)
}

func expectLog(t *testing.T, log, forbidden string, patterns ...string) {
	t.Helper()
	if found := regexp.MustCompile(forbidden).FindString(log); found != "" {
		t.Errorf("the log contains %q:\n%s", found, log)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(log) {
			t.Errorf("no line matches %s:\n%s", pattern, log)
		}
	}
}
