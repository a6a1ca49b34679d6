package console

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// editor is a console with --console-writes, and a client of its cluster.
type editor struct {
	*page
	client   *clientv3.Client
	auditLog string
}

// TestWrites creates, changes, restores and deletes keys in the browser, and checks each result with a client.
func TestWrites(t *testing.T) {
	tier.Browser.Require(t)
	t.Parallel()
	e := startEditor(t)
	e.keepRefreshInPlace()
	e.createAndChange()
	e.resolveConflicts()
	e.editJSON()
	e.deleteAndRestore()
	e.loseResponses()
	e.keepBytes()
	e.meetLimits()
	e.refuseOtherSites()
	e.writeAsUser()
}

func startEditor(t *testing.T) *editor {
	e := &editor{page: newPage(t), auditLog: filepath.Join(t.TempDir(), "audit.log")}
	port, err := ports.Free(1)
	e.must(port, err)
	e.url = "http://" + ports.Loopback(port)
	cluster, err := harness.Start(e.ctx, harness.Options{
		Kind: harness.Compact, Members: 1, Binaries: harness.NewBinaries(t.TempDir()),
		Args: []string{"--console-listen=" + e.url, "--console-writes", "--audit-log-file=" + e.auditLog, "--max-request-bytes=400000"},
	})
	e.must(cluster, err)
	t.Cleanup(func() { cluster.Close() })
	e.client, err = cluster.Client(cluster.Endpoints()[0])
	e.must(nil, err)
	t.Cleanup(func() { e.client.Close() })
	e.do(chromedp.EmulateViewport(1280, 800), chromedp.Navigate(e.url+"/#/keys?prefix=/app/"))
	return e
}

// put writes a key with the client, and shows that version in the page.
func (e *editor) put(key, value string, options ...clientv3.OpOption) {
	e.t.Helper()
	resp, err := e.client.Put(e.ctx, key, value, options...)
	e.must(resp, err)
	e.open("#/keys?prefix=/app/&key=" + key)
	e.click("#refresh")
	e.sees("#details:not([aria-busy])", fmt.Sprintf("· revision %d ·", resp.Header.Revision))
}

// save confirms the dialog, and waits until the page shows the new version.
func (e *editor) save() {
	e.t.Helper()
	before, err := e.client.Get(e.ctx, "/")
	e.must(before, err)
	e.click("#confirm")
	e.sees("#main", fmt.Sprintf(`Saved at revision %d\..*· revision %[1]d ·`, before.Header.Revision+1))
}

// holds checks the value and the lease of a key.
func (e *editor) holds(key, value string, lease clientv3.LeaseID) {
	e.t.Helper()
	resp, err := e.client.Get(e.ctx, key)
	e.must(resp, err)
	if len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != value || resp.Kvs[0].Lease != int64(lease) {
		e.t.Fatalf("%q holds %.300q, want %.300q with lease %d", key, fmt.Sprint(resp.Kvs), value, lease)
	}
}

func (e *editor) keepsText(want string) {
	e.t.Helper()
	got := run(e.page, chromedp.Evaluate[string]("document.querySelector('dialog[open] textarea').value"))
	if got != want {
		e.t.Fatalf("the editor has %q, want %q", got, want)
	}
}

// keepRefreshInPlace checks that "New key", which appears when the user's rights have loaded, takes no click from "Refresh".
func (e *editor) keepRefreshInPlace() {
	e.sees("#create", "New key")
	const buttonUnderPointer = `(() => {
		create.hidden = true
		const { x, y, width, height } = refresh.getBoundingClientRect()
		create.hidden = false
		return document.elementFromPoint(x + width / 2, y + height / 2).id
	})()`
	if got := run(e.page, chromedp.Evaluate[string](buttonUnderPointer)); got != "refresh" {
		e.t.Fatalf("#%s has taken the place of #refresh", got)
	}
}

func (e *editor) createAndChange() {
	e.click("#create")
	e.press("#name", `\q`+kb.Enter)
	e.sees("#refusal", `Invalid escape sequence at “\\q”`)
	e.write("#name", `/app/\xff\x00<i>&+%;é\\`)
	e.write("#text", `<img src=x> \n`)
	e.look("create")
	e.save()
	const key = "/app/\xff\x00<i>&+%;é\\"
	e.holds(key, `<img src=x> \n`, 0)
	e.sees("#keys", "^1 key .*<i>")

	e.click("#edit")
	e.sees("dialog", "<i>&.* Based on version 1")
	e.press("#text", "a"+kb.Escape+kb.Escape+kb.Backspace+kb.Delete)
	e.keepsText(`img src=x> \n`)
	e.save()
	e.holds(key, `img src=x> \n`, 0)
}

func (e *editor) resolveConflicts() {
	const key, mine = "/app/config", "{\n  \"open\": true\n}"
	lease, err := e.client.Grant(e.ctx, 3600)
	e.must(lease, err)
	e.put(key, `{"open":false}`, clientv3.WithLease(lease.ID))
	e.look("editable")
	e.must(e.client.Put(e.ctx, key, "<b>theirs</b>", clientv3.WithLease(lease.ID)))
	e.click("#edit")
	e.keepsText(`{"open":false}`)
	e.write("#text", mine)
	e.click("#confirm")
	e.sees("dialog", "keeps its lease .* Conflict: nothing was written.* <b>theirs</b> { \"open\": true } Keep version 2 Overwrite version 2$")
	e.sees("dialog .primary", "^Keep version 2$")
	e.keepsText(mine)
	e.holds(key, "<b>theirs</b>", lease.ID)
	e.save()
	e.holds(key, mine, lease.ID)

	e.follow("#history", "Version 1")
	e.click("#restore")
	e.sees("dialog", "^Restore version 1 .* replaces version 3")
	e.look("restore")
	e.must(e.client.Put(e.ctx, key, "newer", clientv3.WithLease(lease.ID)))
	e.click("#confirm")
	e.sees("#changes del", "^newer$")
	e.save()
	e.holds(key, `{"open":false}`, lease.ID)

	e.click("#edit")
	e.must(e.client.Revoke(e.ctx, lease.ID))
	e.click("#confirm")
	e.sees("dialog", "no lease.* was deleted in the meantime.* Create the key again$")
	e.save()
	e.holds(key, `{"open":false}`, 0)

	e.click("#create")
	e.press("#name", "config"+kb.Enter)
	e.sees("dialog", "Conflict.* Overwrite version 1$")
	e.holds(key, `{"open":false}`, 0)
	e.press("#name", "2")
	e.sees("dialog", "no lease. Cancel Create$")
	e.save()
	e.holds(key+"2", "", 0)

	e.put(key, `\xff`)
	e.click("#edit")
	e.must(e.client.Put(e.ctx, key, "\xff"))
	e.click("#confirm")
	e.sees("#changes pre", "^"+regexp.QuoteMeta(`\xff \\xff`)+"$") // the byte differs from its escape sequence
	e.click("#cancel")
	e.sees("#value", "Version 3 ")
}

// editJSON meets a conflict in a long line of JSON, and then breaks the JSON.
func (e *editor) editJSON() {
	const key, document = "/app/shop.json", `{"id":12345678901234567890,"note":"a \"{b}\", c","tags":[],"open":%t,"replicas":%d}`
	e.put(key, fmt.Sprintf(document, false, 1))
	e.click("#edit")
	e.write("#text", fmt.Sprintf(document, true, 1))
	theirs := fmt.Sprintf(document, false, 3)
	e.must(e.client.Put(e.ctx, key, theirs))
	e.click("#confirm")
	e.sees("#changes pre", regexp.QuoteMeta(`890, "note": "a \"{b}\", c", "tags": [], "open": false, "replicas": 3 "open": true, "replicas": 1 }`))
	e.look("conflict")
	e.write("#text", fmt.Sprintf(document, true, 3))
	e.sees("#changes pre", `"open": false, "open": true, "replicas": 3 }$`)
	e.click("dialog .primary")
	e.sees("#value", `Version 2 .*"replicas": 3`)
	e.holds(key, theirs, 0)

	e.click("#edit")
	for _, invalid := range []string{`{"open":true,}`, `{"open":`} { // an edit renews the warning
		e.write("#text", invalid)
		e.sees("dialog .primary", "^Save$")
		e.click("#confirm")
		e.sees("dialog:not(:has(.primary))", "Not saved: the key holds valid JSON.* Save with invalid JSON$")
		e.holds(key, theirs, 0)
	}
	e.look("invalid-json")
	e.save()
	e.holds(key, `{"open":`, 0)
}

func (e *editor) deleteAndRestore() {
	const key = "/app/config"
	e.put(key, "seen")
	e.click("#delete")
	e.look("delete")
	e.must(e.client.Put(e.ctx, key, "unseen\r\n\xff"))
	e.click("#confirm")
	e.sees("dialog", "Conflict.* seen unseen.* Delete this version$")
	e.sees("dialog .primary", "^Keep version")
	e.holds(key, "unseen\r\n\xff", 0)
	e.click("#confirm")
	e.sees("#main", "Deleted at revision .* /app/config deleted Restore")
	e.look("deleted")
	e.holds(key+"2", "", 0)
	e.click("#restore")
	e.save()
	e.sees("#value", "Version 1 ")
	e.holds(key, "unseen\r\n\xff", 0)
}

// loseResponses writes through a proxy that closes the connection after an applied write, as a dying gateway does.
// The browser then repeats the request by itself, and the repetition meets the first write as a conflict.
func (e *editor) loseResponses() {
	const key = "/app/lost"
	console, err := url.Parse(e.url)
	e.must(console, err)
	var losing atomic.Bool
	forward := httputil.NewSingleHostReverseProxy(console)
	forward.ErrorLog = log.New(io.Discard, "", 0)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && losing.Swap(false) {
			forward.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		forward.ServeHTTP(w, r)
	}))
	defer proxy.Close()
	defer proxy.CloseClientConnections()
	confirm := func(want string) {
		losing.Store(true)
		e.click("#confirm")
		e.sees("dialog", "already|nevertheless|Conflict")
		if run(e.page, chromedp.Evaluate[bool]("refusal.hasChildNodes()")) {
			e.click("#confirm") // the browser repeats no request on a new connection
		}
		e.sees("#conflict", want)
		e.click("#cancel")
	}
	e.do(chromedp.Navigate(proxy.URL))
	e.put(key, "old")
	e.click("#edit")
	e.write("#text", "new")
	confirm("^The key already has this value")
	e.holds(key, "new", 0)
	e.put(key, "last")
	e.click("#delete")
	confirm("^The key is already deleted")
	e.do(chromedp.Navigate(e.url))
}

// keepBytes types one letter before values that a textarea or the display would change.
func (e *editor) keepBytes() {
	var everyByte []byte
	for b := range 256 {
		everyByte = append(everyByte, byte(b))
	}
	for _, value := range []string{
		"", "\n\nblank lines \t\n", "a\r\nb\r\n", "a\rb\n", "a\x00b", "\ufeffBOM", "\xff\xfea\x00", `\x41\\ \`, "\\x41\\\r",
		"\xed\xa0\x80 \xc0\x80 \xe2\x82 \xf4\x90\x80\x80", "e\u0301 \u00a0\u2028\u202e\ufffd\U0001f600\U000e0001", "\u0085",
		`{ "id":12345678901234567890, "id":1.0 }`, "</textarea><script>",
		strings.Repeat("a line of text that the display cuts\n", 7500), strings.Repeat(string(everyByte), 130),
	} {
		e.put("/app/bytes", value)
		e.click("#edit")
		e.press("#text", "x")
		if len(value) < 1000 {
			e.click("#escaped")
			e.click("#plain")
		}
		if value == "a\r\nb\r\n" {
			e.look("escaped")
		}
		if json.Valid([]byte(value)) {
			e.click("#confirm")
			e.sees("#invalid", "not valid JSON")
		}
		e.save()
		e.holds("/app/bytes", "x"+value, 0)
	}

	large := strings.Repeat(string(everyByte), 1100)
	e.put("/app/large", large)
	e.put("/app/large", "")
	e.follow("#history", "Version 1")
	e.click("#restore")
	e.sees("dialog p:has(+ pre)", "Only the start")
	e.save()
	e.holds("/app/large", large, 0)
}

func (e *editor) meetLimits() {
	e.put("/app/limited", "old")
	e.click("#edit")
	for _, size := range []int{400_000, 400_001} { // the first exceeds the limit only with its key
		run(e.page, chromedp.Evaluate[bool](fmt.Sprintf("text.value = 'a '.repeat(%d).slice(0, %[1]d), true", size)))
		e.click("#confirm")
		e.sees("#refusal", "^Request is too large$")
	}
	e.write("#text", "new")
	maintenance := pb.NewMaintenanceClient(e.client.ActiveConnection())
	members, err := e.client.MemberList(e.ctx)
	e.must(members, err)
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: members.Members[0].ID, Alarm: pb.AlarmType_NOSPACE}
	e.must(maintenance.Alarm(e.ctx, alarm))
	e.click("#confirm")
	e.sees("#refusal", "database space exceeded$")
	e.holds("/app/limited", "old", 0)
	alarm.Action = pb.AlarmRequest_DEACTIVATE
	e.must(maintenance.Alarm(e.ctx, alarm))
	e.save()
	e.holds("/app/limited", "new", 0)
}

// refuseOtherSites writes from a page on another port, and then from the console under the name localhost.
func (e *editor) refuseOtherSites() {
	const key = "/app/guarded"
	resp, err := e.client.Put(e.ctx, key, "old")
	e.must(resp, err)
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<p>Another site") }))
	defer site.Close()
	e.do(chromedp.Navigate(site.URL))
	run(e.page, chromedp.Evaluate[bool](fmt.Sprintf(`Promise.allSettled(
		[{ method: 'PUT' }, { method: 'DELETE' }, { method: 'POST', mode: 'no-cors' }].map(options => fetch('%s/api/key?key=%s&revision=%d', options))
	).then(() => document.body.append('has tried')), true`, e.url, key, resp.Header.Revision)))
	e.sees("body", "has tried")
	e.holds(key, "old", 0)

	e.do(chromedp.Navigate(strings.Replace(e.url, "127.0.0.1", "localhost", 1) + "/#/keys?key=" + key))
	e.click("#edit")
	e.write("#text", "localhost")
	e.save()
	e.holds(key, "localhost", 0)
}

func (e *editor) writeAsUser() {
	c := e.client
	for _, name := range []string{"root", "app"} {
		e.must(c.RoleAdd(e.ctx, name))
		e.must(c.UserAdd(e.ctx, name, "secret"))
		e.must(c.UserGrantRole(e.ctx, name, name))
	}
	e.must(c.RoleGrantPermission(e.ctx, "app", "/app/", "/app0", clientv3.PermissionType(clientv3.PermRead)))
	e.must(c.RoleGrantPermission(e.ctx, "app", "/app/limited", "", clientv3.PermissionType(clientv3.PermReadWrite)))
	e.must(c.AuthEnable(e.ctx))
	signIn(e.page, "app", "secret")
	e.sees("#value h2", "^/app/guarded read-only for you$")
	e.look("read-only-key")
	e.open("#/keys?prefix=/app/g&key=/app/guarded")
	e.sees("#main", "^Keys All keys.*g Search Refresh 1 key.* read-only for you")
	e.open("#/keys?prefix=/app/")
	e.sees("#create", "New key")
	e.click("#create")
	e.press("#name", "forbidden"+kb.Enter)
	e.sees("#refusal", "^Permission denied$")
	e.click("#cancel")

	e.follow("#keys", "limited")
	e.sees("#value", "^/app/limited")
	e.click("#edit")
	e.write("#text", "draft")
	expire := func() {
		run(e.page, chromedp.Evaluate[string]("sessionStorage.token = 'expired'"))
		e.click("#confirm")
		e.sees("#sign-in", "Sign in")
	}
	expire()
	signIn(e.page, "app", "secret")
	e.sees("#refusal", "session had ended")
	e.keepsText("draft")
	e.click("#confirm")
	e.sees("#main", "Saved at .* draft")

	e.click("#edit")
	expire()
	signIn(e.page, "root", "secret")
	e.sees("body:not(:has(dialog)) #value", "draft")

	audit, err := os.ReadFile(e.auditLog)
	e.must(audit, err)
	for _, want := range []string{`"failed".*"op":"put","key":"/app/forbidden"`, `"ok".*"op":"put","key":"/app/limited"`} {
		if !regexp.MustCompile(`"client":"127\.0\.0\.1:\d+","user":"app","method":"Txn","result":` + want).Match(audit) {
			e.t.Errorf("the audit log lacks %s:\n%s", want, audit)
		}
	}
}

// expectReadOnly checks a console without --console-writes, while it shows a key.
func expectReadOnly(p *page) {
	p.sees("#value h2", `^/shop/config\.json$`)
	p.sees(".heading", "Refresh$")
	run(p, chromedp.Evaluate[bool](`Promise.all(['PUT', 'DELETE'].map(method => fetch('api/key?key=k&revision=0', { method })))
		.then(responses => written.append(responses.map(r => r.status).join())), true`))
	p.sees("#written", "^405,405$")
}
