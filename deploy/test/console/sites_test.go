package console

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// tryAPI is a script that uses the client port in each way that a page has. It then shows the ways that have worked.
// The blind deletion cannot know its result.
const tryAPI = `(async api => {
	const worked = [], key = btoa('secret')
	const note = (name, attempt) => attempt.then(ok => ok && worked.push(name), () => {})
	await note('read', fetch(api + '/v3/kv/range', { method: 'POST', body: JSON.stringify({ key }) }).then(r => r.ok))
	await note('profiles', fetch(api + '/debug/pprof/', { headers: { 'Accept-Language': '', 'User-Agent': 'curl' } }).then(r => r.ok))
	await note('watch', new Promise((resolve, reject) =>
		Object.assign(new WebSocket(api.replace('http', 'ws') + '/v3/watch'), { onopen: resolve, onerror: reject })))
	await note('', fetch(api + '/v3/kv/deleterange', { method: 'POST', mode: 'no-cors', body: JSON.stringify({ key }) }).then(() => false))
	document.body.textContent = 'worked: [' + worked + ']'
})(%q), true`

func TestOtherSitesGetNothing(t *testing.T) {
	tier.Browser.Require(t)
	t.Parallel()
	p := newPage(t)
	newSite := func() string {
		site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<p>A site") }))
		t.Cleanup(site.Close)
		return site.URL
	}
	foreign, listed := newSite(), newSite()
	port, err := ports.Free(1)
	p.must(port, err)
	console := "http://" + ports.Loopback(port)
	cluster, err := harness.Start(p.ctx, harness.Options{
		Kind: harness.Compact, Members: 1, Binaries: harness.NewBinaries(t.TempDir()), Args: []string{"--console-listen=" + console, "--enable-pprof"},
	})
	p.must(cluster, err)
	t.Cleanup(func() { cluster.Close() })
	client, err := cluster.Client()
	p.must(client, err)
	defer client.Close()

	api := cluster.URL(cluster.Endpoints()[0])
	rebound := func(url string) string { return strings.Replace(url, "127.0.0.1", reboundName, 1) }
	try := func(site, target, want string) {
		t.Helper()
		p.must(client.Put(p.ctx, "secret", "hunter2"))
		p.do(chromedp.Navigate(site))
		run(p, chromedp.Evaluate[bool](fmt.Sprintf(tryAPI, target)))
		p.sees("body", `^worked: \[`+want+`\]$`)
		resp, err := client.Get(p.ctx, "secret")
		p.must(resp, err)
		if deleted := resp.Count == 0; deleted != (want != "") {
			t.Errorf("%s at %s: deleted is %t", site, target, deleted)
		}
	}
	const everything = "read,profiles,watch"
	try(foreign, api, "")
	try(rebound(foreign), api, "")
	try(rebound(api)+"/version", rebound(api), "") // the version stands for the site's page from before the rebinding
	p.do(chromedp.Navigate(rebound(console) + "/api/key?key=secret"))
	p.sees("body", "--host-whitelist")
	p.do(chromedp.Navigate(rebound(console)))
	p.sees("main", "--host-whitelist")

	p.must(nil, cluster.Terminate(p.ctx, "m1"))
	p.must(nil, cluster.RestartWith("m1", "--cors="+listed, "--host-whitelist=*,"+reboundName))
	p.must(nil, cluster.WaitReady(p.ctx))
	try(foreign, api, "")
	try(rebound(api)+"/version", rebound(api), everything)
	try(listed, api, everything)
	p.do(chromedp.Navigate(rebound(console) + "/api/tree"))
	p.sees("body", `^\{`)
}
