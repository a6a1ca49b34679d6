package acceptance

import (
	"regexp"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// posted is a request in JSON and its answer; * stands for what varies.
type posted struct{ path, body, want string }

var varies = regexp.MustCompile(`("members":\[{"ID":"|"(?:peer|client)URLs":\["|"version":"3\.7\.|"(?:leader|raft[A-Za-z]+|dbSize|dbSizeInUse|hash|token)":"?)[^"{},]+`)

func (w *web) wantAll(all []posted) {
	w.t.Helper()
	for _, p := range all {
		if got := varies.ReplaceAllString(w.post(p.path, p.body), "$1*"); got != p.want {
			w.t.Errorf("%s %s:\n got %s\nwant %s", p.path, p.body, got, p.want)
		}
	}
}

// firstLine posts what is answered by a stream, and ends it after one message.
func (w *web) firstLine(path, body string) string {
	w.t.Helper()
	next, stop := w.stream(path, body)
	defer stop()
	return next()
}

// TestJSONBesideKeys posts to the services that clients without gRPC use less. The
// names are in base64: bG9jaw== is lock, ZWxlY3Rpb24= is election.
func TestJSONBesideKeys(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		w := newWeb(t, tg)
		w.wantAll([]posted{
			{"/v3/lease/grant", `{"ID":"7","TTL":600}`, `200 {"header":{"revision":"+0"},"ID":"7","TTL":"600"}`},
			{"/v3/lease/grant", `{"ID":7,"TTL":"600"}`, `400 {"code":9,"message":"etcdserver: lease already exists"}`},
			{"/v3/lease/leases", `{}`, `200 {"header":{"revision":"+0"},"leases":[{"ID":"7"}]}`},
			{"/v3/lock/lock", `{"name":"bG9jaw==","lease":"7"}`, `200 {"header":{"revision":"+1"},"key":"<lock/7>"}`},
			{"/v3/lock/lock", `{"name":"bG9jaw==","lease":"99"}`, `500 {"code":2,"message":"etcdserver: requested lease not found"}`},
			{"/v3/lock/unlock", `{"key":"bG9jay83"}`, `200 {"header":{"revision":"+2"}}`},
			{"/v3/election/leader", `{"name":"ZWxlY3Rpb24="}`, `500 {"code":2,"message":"election: no leader"}`},
			{"/v3/election/campaign", `{"name":"ZWxlY3Rpb24=","lease":"7","value":"b25l"}`,
				`200 {"header":{"revision":"+3"},"leader":{"name":"ZWxlY3Rpb24=","key":"<election/7>","rev":"4","lease":"7"}}`},
			{"/v3/election/proclaim", `{"leader":{"name":"ZWxlY3Rpb24=","key":"ZWxlY3Rpb24vNw==","rev":"4","lease":"7"},"value":"dHdv"}`,
				`200 {"header":{"revision":"+4"}}`},
			{"/v3/election/leader", `{"name":"ZWxlY3Rpb24="}`,
				`200 {"header":{"revision":"+4"},"kv":{"key":"<election/7>","create_revision":"+3","mod_revision":"+4","version":"2","value":"dHdv","lease":"7"}}`},
		})
		const observed = `{"result":{"header":{"revision":"+4"},"kv":{"key":"<election/7>","create_revision":"+3","mod_revision":"+4","version":"2","value":"dHdv","lease":"7"}}}`
		if got := w.firstLine("/v3/election/observe", `{"name":"ZWxlY3Rpb24="}`); got != observed {
			t.Errorf("observe:\n got %s\nwant %s", got, observed)
		}
		w.wantAll([]posted{
			{"/v3/election/resign", `{"leader":{"name":"ZWxlY3Rpb24=","key":"ZWxlY3Rpb24vNw==","rev":"4","lease":"7"}}`, `200 {"header":{"revision":"+5"}}`},
			{"/v3/election/resign", `{}`, `500 {"code":2,"message":"\"leader\" field must be provided"}`},
			{"/v3/maintenance/defragment", `{}`, `200 {}`},
			{"/v3/maintenance/hash", `{}`, `200 {"header":{"revision":"+5"},"hash":*}`},
			{"/v3/maintenance/hashkv", `{}`, `200 {"header":{"revision":"+5"},"hash":*,"compact_revision":"-1","hash_revision":"6"}`},
			{"/v3/maintenance/hashkv", `{"revision":"99"}`, `400 {"code":11,"message":"etcdserver: mvcc: required revision is a future revision"}`},
			{"/v3/maintenance/transfer-leadership", `{"targetID":"99"}`, `400 {"code":9,"message":"etcdserver: bad leader transferee"}`},
			{"/v3/maintenance/downgrade", `{"action":"VALIDATE","version":"3.6.0"}`, `200 {"header":{"revision":"+5"},"version":"3.7"}`},
			{"/v3/maintenance/downgrade", `{"version":"3.1.0"}`, `400 {"code":3,"message":"etcdserver: invalid downgrade target version"}`},
			{"/v3/cluster/member/list", `{}`, `200 {"header":{},"members":[{"ID":"*","name":"m1","peerURLs":["*"],"clientURLs":["*"]}]}`},
			{"/v3/cluster/member/add", `{}`, `400 {"code":3,"message":"etcdserver: given member URLs are invalid"}`},
			// The alarms are between these since an etcd may lose a change that comes right after another.
			{"/v3/cluster/member/update", `{"ID":"99","peerURLs":["http://127.0.0.1:1"]}`, `404 {"code":5,"message":"etcdserver: member not found"}`},
			{"/v3/maintenance/alarm", `{"action":"ACTIVATE","memberID":"42","alarm":"NOSPACE"}`, `200 {"header":{"revision":"+5"},"alarms":[{"memberID":"42","alarm":"NOSPACE"}]}`},
			{"/v3/cluster/member/promote", `{"ID":"99"}`, `404 {"code":5,"message":"etcdserver: member not found"}`},
			{"/v3/maintenance/alarm", `{"action":2,"memberID":42,"alarm":1}`, `200 {"header":{"revision":"+5"},"alarms":[{"memberID":"42","alarm":"NOSPACE"}]}`},
			{"/v3/cluster/member/remove", `{"ID":99}`, `404 {"code":5,"message":"etcdserver: member not found"}`},
		})
		if got := w.firstLine("/v3/maintenance/snapshot", `{}`); !strings.Contains(got, `"blob":"`) {
			t.Errorf("snapshot: %.100s", got)
		}
	}, harness.Up, harness.Compact, harness.Split, harness.Etcd37)
}

// TestJSONStatus has a quota, since status tells it and only etcd has one by default.
func TestJSONStatus(t *testing.T) {
	t.Parallel()
	opts := harness.Options{Members: 1, Args: []string{"--quota-backend-bytes", "16777216"}}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		w := newWeb(t, tg)
		w.must(w.put("a", "1"))
		w.wantAll([]posted{{"/v3/maintenance/status", `{}`,
			`200 {"header":{"revision":"+1"},"version":"3.7.*","dbSize":"*","leader":"*","raftIndex":"*","raftTerm":"*","raftAppliedIndex":"*","dbSizeInUse":"*","storageVersion":"3.7.0","dbSizeQuota":"16777216","downgradeInfo":{}}`}})
	}, harness.Compact, harness.Etcd37)
}

// TestJSONAuth makes users, and reads and writes as one of them, by JSON alone.
func TestJSONAuth(t *testing.T) {
	t.Parallel() // it mostly waits
	onFresh(t, one, func(t *testing.T, tg *target) {
		w := newWeb(t, tg)
		const ok = `200 {"header":{"revision":"+0"}}`
		w.wantAll([]posted{
			{"/v3/auth/status", `{}`, `200 {"header":{"revision":"+0"},"authRevision":"1"}`},
			{"/v3/auth/authenticate", `{"name":"root","password":"root"}`, `400 {"code":9,"message":"etcdserver: authentication is not enabled"}`},
			{"/v3/auth/enable", `{}`, `400 {"code":9,"message":"etcdserver: root user does not exist"}`},
			{"/v3/auth/user/add", `{"name":"root","password":"root"}`, ok},
			{"/v3/auth/user/add", `{"name":"root","password":"root"}`, `400 {"code":9,"message":"etcdserver: user name already exists"}`},
			{"/v3/auth/user/add", `{"name":"alice","password":"x"}`, ok},
			{"/v3/auth/user/add", `{"name":"ann","options":{"no_password":true}}`, ok},
			{"/v3/auth/user/changepw", `{"name":"alice","password":"alice"}`, ok},
			{"/v3/auth/role/add", `{"name":"root"}`, ok},
			{"/v3/auth/role/add", `{"name":"alice"}`, ok},
			{"/v3/auth/role/grant", `{"name":"alice","perm":{"permType":"READWRITE","key":"YQ==","range_end":"Yg=="}}`, ok},
			{"/v3/auth/role/grant", `{"name":"alice","perm":{"key":"Yw=="}}`, ok},
			{"/v3/auth/role/get", `{"role":"alice"}`, `200 {"header":{"revision":"+0"},"perm":[{"permType":"READWRITE","key":"<a>","range_end":"<b>"},{"key":"<c>"}]}`},
			{"/v3/auth/role/revoke", `{"role":"alice","key":"Yw=="}`, ok},
			{"/v3/auth/role/list", `{}`, `200 {"header":{"revision":"+0"},"roles":["alice","root"]}`},
			{"/v3/auth/user/grant", `{"user":"root","role":"root"}`, ok},
			{"/v3/auth/user/grant", `{"user":"alice","role":"root"}`, ok},
			{"/v3/auth/user/revoke", `{"name":"alice","role":"root"}`, ok},
			{"/v3/auth/user/grant", `{"user":"alice","role":"alice"}`, ok},
			{"/v3/auth/user/get", `{"name":"alice"}`, `200 {"header":{"revision":"+0"},"roles":["alice"]}`},
			{"/v3/auth/user/list", `{}`, `200 {"header":{"revision":"+0"},"users":["alice","ann","root"]}`},
			{"/v3/auth/user/delete", `{"name":"bob"}`, `400 {"code":9,"message":"etcdserver: user name not found"}`},
			{"/v3/auth/role/delete", `{"role":"bob"}`, `400 {"code":9,"message":"etcdserver: role name not found"}`},
			{"/v3/auth/enable", `{}`, ok},
			{"/v3/auth/authenticate", `{"name":"alice","password":"bob"}`, `400 {"code":3,"message":"etcdserver: authentication failed, invalid user ID or password"}`},
			{"/v3/auth/authenticate", `{"name":"ann","password":"ann"}`, `500 {"code":2,"message":"auth: authentication failed, password was given for no password user"}`},
		})
		root, alice := w.authenticate("root"), w.authenticate("alice")
		const (
			put, get = `{"key":"YQ==","value":"YmFy"}`, `{"key":"YQ=="}`
			nobody   = `400 {"code":3,"message":"etcdserver: user name is empty"}`
			refused  = `403 {"code":7,"message":"etcdserver: permission denied"}`
			invalid  = `401 {"code":16,"message":"etcdserver: invalid auth token"}`
		)
		for _, tt := range []struct {
			token string
			posted
		}{
			{"", posted{"/v3/kv/put", put, nobody}},
			{"", posted{"/v3/kv/range", get, nobody}},
			{"forged", posted{"/v3/kv/put", put, invalid}},
			{"forged", posted{"/v3/lock/lock", `{"name":"Yg=="}`, `500 {"code":2,"message":"etcdserver: invalid auth token"}`}},
			{"forged", posted{"/v3/election/proclaim", `{}`, `500 {"code":2,"message":"\"leader\" field must be provided"}`}},
			{"forged", posted{"/v3/cluster/member/add", `{}`, `400 {"code":3,"message":"etcdserver: given member URLs are invalid"}`}},
			{alice, posted{"/v3/lock/lock", `{"name":"Yg=="}`, `500 {"code":2,"message":"etcdserver: permission denied"}`}},
			{alice, posted{"/v3/kv/put", put, `200 {"header":{"revision":"+1"}}`}},
			{"Bearer " + alice, posted{"/v3/kv/range", get,
				`200 {"header":{"revision":"+1"},"kvs":[{"key":"<a>","create_revision":"+1","mod_revision":"+1","version":"1","value":"YmFy"}],"count":"1"}`}},
			{alice, posted{"/v3/kv/put", `{"key":"Yg=="}`, refused}},
			{alice, posted{"/v3/auth/disable", `{}`, refused}},
			{"", posted{"/v3/auth/disable", `{}`, nobody}},
			{"", posted{"/v3/lease/keepalive", `{"ID":"7"}`, `400 {"error":{"code":3,"message":"etcdserver: user name is empty"}}`}},
			{root, posted{"/v3/auth/disable", `{}`, `200 {"header":{"revision":"+1"}}`}},
			{"", posted{"/v3/kv/put", put, `200 {"header":{"revision":"+2"}}`}},
		} {
			w.token = tt.token
			w.wantAll([]posted{tt.posted})
		}
	}, harness.Up, harness.Compact, harness.Split, harness.Etcd37)
}

// authenticate returns a token of the user whose password is the name.
func (w *web) authenticate(name string) string {
	w.t.Helper()
	got := w.post("/v3/auth/authenticate", `{"name":"`+name+`","password":"`+name+`"}`)
	token, ok := strings.CutPrefix(got, `200 {"header":{"revision":"+0"},"token":"`)
	if !ok {
		w.t.Fatalf("authenticate %s: %s", name, got)
	}
	return strings.TrimSuffix(token, `"}`)
}
