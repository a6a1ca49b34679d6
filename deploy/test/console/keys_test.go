package console

import (
	"fmt"
	"strings"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/test/benchmarks/pods"
)

func putKeys(p *page, c *clientv3.Client) {
	for range 3 {
		c.Watch(p.ctx, "/jobs/", clientv3.WithPrefix())
	}
	for i := range 300 {
		p.must(c.Txn(p.ctx).Then(clientv3.OpPut(pods.Key(i), string(pods.Encode(i, 0))), clientv3.OpPut(fmt.Sprintf("/jobs/%03d", i), "queued")).Commit())
	}
	for _, kv := range [][2]string{
		{pods.Key(0), string(pods.Encode(0, 1))},
		{"/shop/banner", "<b>Closed</b>"},
		{"/shop/banner", "Open until six"},
		{"/shop/config.json", `{"id":12345678901234567890,"open":false,"tags":["a"]}`},
		{"/shop/config.json", `{"id":12345678901234567890,"open":true,"tags":["a","b"]}`},
		{"/shop/service.yaml", "apiVersion: v1\nkind: Service\nmetadata:\n  name: <web>\n"},
		{"/shop/large", strings.Repeat("a line\n", 100_000)},
		{"/shop/logo", "\x89PNG\x00"},
		{"/shop/", "a key that ends with a slash"},
	} {
		p.must(c.Put(p.ctx, kv[0], kv[1]))
	}
	lease, err := c.Grant(p.ctx, 3600)
	p.must(lease, err)
	p.must(c.Put(p.ctx, "/shop/\xff\u202e\n<i>&+%", "<img src=x>\x1b\u202e", clientv3.WithLease(lease.ID)))
}

// shortListings cuts each listing of the tree after 30 entries until the next reload, as a slow gateway does.
const shortListings = `(original => window.fetch = async (url, options) => {
	const response = await original(url, options)
	if (!url.startsWith('api/tree')) return response
	const page = await response.json()
	return Response.json({ ...page, Entries: page.Entries.slice(0, 30), Next: page.Entries[30]?.Name ?? page.Next })
})(fetch), true`

func browseTree(p *page) {
	p.follow("#views", "Keys")
	p.sees("#keys", `^607 keys \S+ MB .* jobs/ 300 keys \S+ kB registry/ 300 keys \S+ MB shop/ 7 keys \S+ kB$`)
	p.press(`[aria-label="/registry/"]`, kb.Enter)
	p.sees("#keys", `pods/ 300 keys \S+ MB \S+/ \d+ keys? \S+ kB`)
	p.look("tree")
	run(p, chromedp.Evaluate[bool](shortListings))
	p.follow("#keys", "jobs/")
	p.sees("#keys", "^300 keys.* 099 6 B Show more$")
	p.click(".more")
	p.sees("#keys", "099 6 B 100 6 B .* 199 6 B Show more$")
	run(p, chromedp.Evaluate[bool]("history.back(), true"))
	p.sees("#count", "^607 keys")
}

func searchKeys(p *page) {
	p.press("#search", "jobs/29"+kb.Enter)
	p.sees("#keys", "^10 matches .*/jobs/290 .*/jobs/299$")
	p.look("search")
	p.follow("#keys", "/jobs/295")
	p.do(chromedp.Reload())
	p.sees("#browser", "^10 matches .*queued")
}

func readValues(p *page) {
	p.open("#/keys?prefix=/shop/")
	for _, key := range []struct{ name, want string }{
		{`\xff\u202e\n<i>&+%`, `lease \w+ .* <img src=x>\\x1b\\u202e$`},
		{"/shop/", "ends with a slash$"},
		{"service.yaml", "Service <web> v1 .*YAML Text Hex apiVersion: v1"},
		{"large", "700 kB.*The value is cut"},
		{"logo", "89 50 4e 47 00"},
		{"config.json", `{ "id": 12345678901234567890, "open": true`},
	} {
		p.follow("#keys", key.name)
		p.sees("#value", key.want)
	}
	p.look("value")
	expectReadOnly(p)
	p.follow("#value", "YAML")
	p.sees("pre", "^id: 12345678901234567890 open: true tags: - a - b$")
	p.open("#/keys?key=missing")
	p.sees("#value", "The key does not exist")
}

func readHistory(p *page, c *clientv3.Client) {
	p.open("#/keys?key=" + pods.Key(0) + "&show=Changes")
	p.do(chromedp.Reload())
	p.sees("#keys [aria-current]", "kB$")
	p.sees("#object", "^Pod "+strings.TrimPrefix(pods.Key(0), "/registry/pods/")+" v1$")
	p.sees("#value", "from version 1 to version 2.*unchanged lines")
	p.look("pod-changes")

	p.open("#/keys?prefix=/shop/&key=/shop/banner")
	p.sees("#value", "Open until six")
	p.follow("#history", "Version 1")
	p.sees("#value", "first version. <b>Closed</b>$")
	p.follow("#history", "Version 2")
	p.sees("del", "^<b>Closed</b>$")
	p.sees("ins", "^Open until six$")

	resp, err := c.Get(p.ctx, "/shop/logo")
	p.must(resp, err)
	p.must(c.Compact(p.ctx, resp.Kvs[0].ModRevision, clientv3.WithCompactPhysical()))
	p.click("#refresh")
	p.sees("#value", "previous version is compacted. Open until six$")
}

func readLargeValues(p *page, c *clientv3.Client) {
	for _, end := range []string{"old\n", "new\n"} {
		p.must(c.Put(p.ctx, "/large", end+strings.Repeat("a\nb\n", 4500)+end))
	}
	p.open("#/keys?key=/large&show=Changes")
	p.sees("pre", "^old new a b a 8,994 unchanged lines b a b old new$")
	p.must(c.Put(p.ctx, "/large", "apiVersion: v1\nkind: Pod\nmetadata:\n  name: "+strings.Repeat("n", 5000)))
	p.open("#/keys?key=/large")
	p.sees("#object", `^Pod n{512}\\\.\.\. v1$`)
}

func watchEvents(p *page, c *clientv3.Client) {
	p.click("#watch")
	p.sees("#live", "live")
	p.must(c.Put(p.ctx, "/shop/cart/7", "apples"))
	p.must(c.Put(p.ctx, "/elsewhere", ""))
	p.must(c.Delete(p.ctx, "/shop/cart/7"))
	p.sees("#events", `^/shop/cart/7 delete \d+ /shop/cart/7 put \d+$`)
	p.look("events")
}
