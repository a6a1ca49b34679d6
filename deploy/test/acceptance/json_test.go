package acceptance

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// web is a scene seen through curl.
type web struct {
	*scene
	url   string
	token string // goes with what is posted, if there is one
}

func newWeb(t *testing.T, tg *target) *web {
	need(t, "curl")
	return &web{scene: newScene(t, tg), url: "http://" + tg.Endpoints()[0]}
}

var (
	wordInBraces = regexp.MustCompile(`<([a-z]*)>`)
	identity     = regexp.MustCompile(`"(cluster_id|member_id|raft_term)":"[0-9]+",?`)
	revisions    = regexp.MustCompile(`"((?:create_|mod_)?revision)":"([0-9]+)"`)
	encodedKey   = regexp.MustCompile(`"(key|range_end)":"([^"]*)"`)
	// oldErrorFields are the fields that TestJSONErrorsHaveTheFieldsOfEtcd34 checks.
	oldErrorFields = regexp.MustCompile(`,"(error|grpc_code|http_code|http_status)":([0-9]+|"(\\.|[^"\\])*")`)
)

// fill replaces <name> by the key of that name, in base64.
func (w *web) fill(body string) string {
	return wordInBraces.ReplaceAllStringFunc(body, func(s string) string {
		return base64.StdEncoding.EncodeToString(w.k(strings.Trim(s, "<>")))
	})
}

// curl is the command for a path, whatever the user's configuration and proxies are.
func (w *web) curl(path string, args ...string) *exec.Cmd {
	args = append([]string{"--disable", "--silent", "--show-error", "--noproxy", "*", w.url + path}, args...)
	if w.token != "" {
		args = append(args, "--header", "Authorization: "+w.token)
	}
	return exec.CommandContext(w.ctx, "curl", args...)
}

// post sends JSON as etcd's documentation does, which curl declares to be a form.
func (w *web) post(path, body string) string {
	w.t.Helper()
	return w.answer(path, "--data", w.fill(body))
}

// answer returns the status and the answer as tables hold it.
func (w *web) answer(path string, args ...string) string {
	w.t.Helper()
	out, err := w.curl(path, append(args, "--write-out", "%{http_code}")...).CombinedOutput()
	if err != nil {
		w.t.Fatalf("curl %s: %v: %s", path, err, out)
	}
	status := len(out) - len("200")
	return fmt.Sprintf("%s %s", out[status:], w.showJSON(out[:status]))
}

// stream posts what is answered by a stream of lines.
func (w *web) stream(path, body string) (next func() string, stop func()) {
	w.t.Helper()
	cmd := w.curl(path, "--no-buffer", "--data", w.fill(body))
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		w.t.Fatal(err)
	}
	lines := bufio.NewReader(out)
	next = func() string {
		w.t.Helper()
		line, err := lines.ReadBytes('\n')
		if err != nil {
			w.t.Fatalf("curl %s: %v", path, err)
		}
		return w.showJSON(line)
	}
	return next, func() { _, _ = cmd.Process.Kill(), cmd.Wait() } // it may have ended by itself
}

// showJSON compacts, leaves out who answered (which must be said), and makes
// revisions and keys relative to the scene.
func (w *web) showJSON(text []byte) string {
	var compact bytes.Buffer
	if json.Compact(&compact, text) != nil {
		return strings.TrimSpace(string(text))
	}
	s := oldErrorFields.ReplaceAllString(compact.String(), "")
	if strings.Contains(s, `"header":{"`) && len(identity.FindAllString(s, -1)) < 3 {
		w.t.Errorf("an incomplete header in %s", s)
	}
	s = strings.ReplaceAll(identity.ReplaceAllString(s, ""), ",}", "}")
	s = revisions.ReplaceAllStringFunc(s, func(m string) string {
		f := revisions.FindStringSubmatch(m)
		r, _ := strconv.ParseInt(f[2], 10, 64)
		return fmt.Sprintf("%q:%q", f[1], w.rev(r))
	})
	return encodedKey.ReplaceAllStringFunc(s, func(m string) string {
		f := encodedKey.FindStringSubmatch(m)
		k, _ := base64.StdEncoding.DecodeString(f[2])
		return fmt.Sprintf("%q:%q", f[1], "<"+w.key(k)+">")
	})
}

func TestJSON(t *testing.T) {
	onEach(t, func(t *testing.T, tg *target) {
		w := newWeb(t, tg)
		for _, tt := range []struct{ path, body, want string }{
			{"/v3/kv/put", `{"key":"<a>","value":"YmFy"}`, `200 {"header":{"revision":"+1"}}`},
			{"/v3beta/kv/put", `{"key":"<a>","value":"","prev_kv":true,"unknown":1}`,
				`200 {"header":{"revision":"+2"},"prev_kv":{"key":"<a>","create_revision":"+1","mod_revision":"+1","version":"1","value":"YmFy"}}`},
			{"/v3/kv/range", `{"key":"<a>","rangeEnd":"<z>","limit":"5","sort_order":"DESCEND"}`,
				`200 {"header":{"revision":"+2"},"kvs":[{"key":"<a>","create_revision":"+1","mod_revision":"+2","version":"2"}],"count":"1"}`},
			{"/v3/kv/range", `{"key":"<none>","limit":5}`, `200 {"header":{"revision":"+2"}}`},
			{"/v3/kv/txn", `{"compare":[{"target":"CREATE","key":"<b>","createRevision":"0"}],"success":[{"requestPut":{"key":"<b>","value":"Yg=="}}],"failure":[{"request_range":{"key":"<b>"}}]}`,
				`200 {"header":{"revision":"+3"},"succeeded":true,"responses":[{"response_put":{"header":{"revision":"+3"}}}]}`},
			{"/v3/kv/txn", `{"compare":[{"target":"CREATE","key":"<b>","create_revision":"0"}],"failure":[{"request_txn":{"success":[{"request_range":{"key":"<b>"}}]}}]}`,
				`200 {"header":{"revision":"+3"},"responses":[{"response_txn":{"header":{},"succeeded":true,"responses":[{"response_range":{"header":{"revision":"+3"},"kvs":[{"key":"<b>","create_revision":"+3","mod_revision":"+3","version":"1","value":"Yg=="}],"count":"1"}}]}}]}`},
			{"/v3/kv/deleterange", `{"key":"<b>"}`, `200 {"header":{"revision":"+4"},"deleted":"1"}`},
			{"/v3/kv/deleterange", `{"key":"<b>"}`, `200 {"header":{"revision":"+4"}}`},
			{"/v3/lease/revoke", `{"ID":"1234567"}`, `404 {"code":5,"message":"etcdserver: requested lease not found"}`},
			{"/v3/lease/keepalive", `{"ID":"1234567"}`, `200 {"result":{"header":{"revision":"+4"},"ID":"1234567"}}`},
			{"/v3/lease/timetolive", `{"ID":1234567}`, `200 {"header":{"revision":"+4"},"ID":"1234567","TTL":"-1"}`},
			{"/v3/kv/lease/timetolive", `{"ID":1234567}`, `200 {"header":{"revision":"+4"},"ID":"1234567","TTL":"-1"}`},
			{"/v3/kv/put", `{}`, `400 {"code":3,"message":"etcdserver: key is not provided"}`},
			{"/v3/kv/put", ``, `400 {"code":3,"message":"etcdserver: key is not provided"}`},
			{"/v3/kv/range", `{"key":"<a>","revision":"999999999"}`, `400 {"code":11,"message":"etcdserver: mvcc: required revision is a future revision"}`},
			{"/v3/kv/nothing", `{}`, `404 {"code":5,"message":"Not Found"}`},
			{"/v3alpha/kv/range", `{}`, `404 404 page not found`},
		} {
			if tt.want[:3] != "200" && tg.has(oldJSONErrors) {
				continue
			}
			if got := w.post(tt.path, tt.body); got != tt.want {
				t.Errorf("%s %s:\n got %s\nwant %s", tt.path, tt.body, got, tt.want)
			}
		}
		if tg.has(oldJSONErrors) {
			return
		}
		if got := w.post("/v3/kv/put", `{"key":`); !strings.HasPrefix(got, `400 {"code":3,`) {
			t.Errorf("malformed JSON: %s", got)
		}
		if got := w.answer("/v3/kv/range"); got != `501 {"code":12,"message":"Method Not Allowed"}` {
			t.Errorf("GET: %s", got)
		}
	})
}

// Patroni up to 4.1.0 recognizes an expired token or a missing lease only by these fields.
func TestJSONErrorsHaveTheFieldsOfEtcd34(t *testing.T) {
	onEach(t, func(t *testing.T, tg *target) {
		if tg.Kind() == harness.Etcd37 {
			t.Skip("etcd 3.6 has dropped the fields (etcd#21100)")
		}
		w := newWeb(t, tg)
		out, err := w.curl("/v3/kv/put", "--data", "{}").Output()
		if err != nil || !strings.Contains(string(out), `"error":"etcdserver: key is not provided"`) {
			t.Errorf("a unary call: %s, %v", out, err)
		}
		oversized := w.curl("/v3/watch", "--data", "@-")
		oversized.Stdin = strings.NewReader(`{"create_request":{"key":"` + strings.Repeat("a", 3<<20) + `"}}`)
		out, err = oversized.Output()
		for _, want := range []string{`{"error":{`, `"grpc_code":8`, `"http_code":429`, `"http_status":"Too Many Requests"`} {
			if !strings.Contains(string(out), want) {
				t.Errorf("the error of a stream lacks %s: %s, %v", want, out, err)
			}
		}
	})
}

func TestJSONWatch(t *testing.T) {
	onEach(t, func(t *testing.T, tg *target) {
		w := newWeb(t, tg)
		line, stop := w.stream("/v3/watch", `{"create_request":{"key":"<a>","prev_kv":true}}`)
		defer stop()
		next := func(want string) {
			t.Helper()
			if got := line(); got != want {
				t.Errorf("\n got %s\nwant %s", got, want)
			}
		}
		next(`{"result":{"header":{"revision":"+0"},"created":true}}`)
		w.must(w.put("a", "x"), w.del("a"))
		next(`{"result":{"header":{"revision":"+1"},"events":[{"kv":{"key":"<a>","create_revision":"+1","mod_revision":"+1","version":"1","value":"eA=="}}]}}`)
		next(`{"result":{"header":{"revision":"+2"},"events":[{"type":"DELETE","kv":{"key":"<a>","mod_revision":"+2"},"prev_kv":{"key":"<a>","create_revision":"+1","mod_revision":"+1","version":"1","value":"eA=="}}]}}`)
	})
}

func TestPlainHTTP(t *testing.T) {
	onEach(t, func(t *testing.T, tg *target) {
		w := newWeb(t, tg)
		get := func(method, path string) string { return w.answer(path, "--request", method) }
		if got := get("GET", "/health"); got != `200 {"health":"true","reason":""}` && tg.Kind() != harness.Etcd34 {
			t.Errorf("/health: %s", got)
		}
		if got := get("POST", "/health"); got != "405 Method Not Allowed" {
			t.Errorf("POST /health: %s", got)
		}
		if got := get("GET", "/debug/vars"); !strings.HasPrefix(got, "200 {") || !strings.Contains(got, `"memstats"`) {
			t.Errorf("/debug/vars: %.100s", got)
		}
		if got := get("GET", "/version"); !regexp.MustCompile(`^200 {"etcdserver":"3\.[0-9]+\.[0-9]+","etcdcluster":"3\.[0-9]+\.[0-9]+"`).MatchString(got) {
			t.Errorf("/version: %s", got)
		}
		if got := get("GET", "/metrics"); !strings.Contains(got, "etcd_server_") {
			t.Errorf("/metrics: %.100s", got)
		}
		if tg.Kind() == harness.Etcd34 {
			return
		}
		for path, want := range map[string]string{
			"/livez":                                   "200 ok",
			"/readyz":                                  "200 ok",
			"/readyz/linearizable_read":                "200 ok",
			"/readyz/data_corruption":                  "200 ok",
			"/readyz/non_learner":                      "200 ok",
			"/livez/serializable_read":                 "200 ok",
			"/livez?verbose":                           "200 [+]serializable_read ok\nok",
			"/livez?exclude=serializable_read&verbose": "200 ok",
			"/health?serializable=true":                `200 {"health":"true","reason":""}`,
			"/livez/linearizable_read":                 "404 404 page not found",
		} {
			if got := get("GET", path); got != want {
				t.Errorf("%s: %q, want %q", path, got, want)
			}
		}
	})
}
