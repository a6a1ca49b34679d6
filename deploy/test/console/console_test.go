// Package console tests the console in headless Chromium. To look at what it saw:
//
//	QUARTET_TESTS=browser go test ./deploy/test/console -artifacts -outputdir /tmp -v
package console

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/chromedp/chromedp"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/harness"
	"github.com/quartet-kv/quartet/deploy/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestConsole uses the page as a person does, while the cluster gets keys, trouble and users.
func TestConsole(t *testing.T) {
	tier.Browser.Require(t)
	p := newPage(t)
	port, err := ports.Free(1)
	p.must(port, err)
	addr := ports.Loopback(port)
	cluster, err := harness.Start(p.ctx, harness.Options{Kind: harness.Up, Binaries: harness.NewBinaries(t.TempDir()), Args: []string{"--console-addr", addr}})
	p.must(cluster, err)
	defer cluster.Close()
	c, err := cluster.Client(cluster.Endpoints()[1]) // not the gateway that serves the page
	p.must(c, err)
	defer c.Close()

	fill(p, c)
	p.do(chromedp.Navigate("http://" + addr))
	browseKeys(p, c)
	seeCluster(p)
	here, err := cluster.Client(cluster.Endpoints()[0])
	p.must(here, err)
	defer here.Close()
	seeLeases(p, here)
	p.sees("#plots > :nth-child(3)", `^Write latency .* peak (0\.)?[1-9]`)
	p.look("well")
	seeTrouble(p, c)
	addUsers(p, c)
	refusesStrangers(t, addr)
	signIn(p)
	p.must(nil, cluster.Kill(p.ctx, "quartet"))
	p.sees("#state", "not responding")
}

func fill(p *page, c *clientv3.Client) {
	for range 3 {
		c.Watch(p.ctx, "watched")
	}
	var pods []clientv3.Op
	for i := range 120 {
		pods = append(pods, clientv3.OpPut(fmt.Sprintf("/registry/pods/default/web-%03d", i), "running"))
	}
	p.must(c.Txn(p.ctx).Then(pods...).Commit())
	lease, err := c.Grant(p.ctx, 3600)
	p.must(lease, err)
	p.must(c.Put(p.ctx, "/shop/banner", "<b>Closed</b>"))
	p.must(c.Put(p.ctx, "/shop/banner", "Open until six"))
	p.must(c.Put(p.ctx, "/shop/\xff", "under a key that is no text", clientv3.WithLease(lease.ID)))
}

func browseKeys(p *page, c *clientv3.Client) {
	p.sees("#count", "^122 keys")
	p.click("#more")
	p.sees("#keys", "web-000.*web-099.*web-100.*banner")
	p.write("#prefix", "/shop/")
	p.sees("#count", "^2 keys")
	p.click("#keys li:last-child button")
	p.sees("#history", "lease .*no text")
	p.click("#keys li:first-child button")
	p.sees("#history", "version 2.*Open until six.*version 1.*<b>Closed</b>")
	p.sees("#live", "live")
	p.must(c.Put(p.ctx, "/shop/cart/7", "apples"))
	p.must(c.Put(p.ctx, "/elsewhere", ""))
	p.must(c.Delete(p.ctx, "/shop/cart/7"))
	p.sees("#events", `^/shop/cart/7 delete \d+ /shop/cart/7 put \d+$`)
}

func seeCluster(p *page) {
	p.sees("#state.good", `Leader: m\d, term \d`)
	p.sees("#figures", "^123 keys .*B live data .*B history .*B on disk 1 leases")
	p.sees("#members", `^(m\d (leader|follower).*term \d.*log committed \d.*store applied \d+, 0 behind.*){3}`)
	p.sees("#gateways li:nth-child(2)", "3 watchers")
	p.sees("#plots", `Writes \d.*Gateway requests \d.*Write latency – \d+ \w+ peak 0 Read latency \d.*Store lag \d+ [1-9]`)
}

// seeLeases makes more leases, and more keys of one, than are shown.
func seeLeases(p *page, c *clientv3.Client) {
	p.sees("#leases", `^[0-9a-f]+ "/shop/\\xff" 3,\d+ of 3,600 s left$`)
	for range 20 {
		p.must(c.Grant(p.ctx, 7200))
	}
	first, err := c.Grant(p.ctx, 900)
	p.must(first, err)
	for i := range 5 {
		p.must(c.Put(p.ctx, fmt.Sprintf("/workers/%d", i), "", clientv3.WithLease(first.ID)))
	}
	p.click("#list-leases")
	p.sees("#lease-count", "^22 leases")
	p.sees("#leases", fmt.Sprintf(`^%x (/workers/\d,? ){3}and 2 more [89]\d\d of 900 s left .* of 3,600 s left `, first.ID)+
		`(\w+ no keys \S+ of 7,200 s left ){18}and 2 more with a longer remaining TTL$`)
}

func seeTrouble(p *page, c *clientv3.Client) {
	added, err := c.MemberAddAsLearner(p.ctx, []string{"http://127.0.0.1:1"})
	p.must(added, err)
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: added.Member.ID, Alarm: pb.AlarmType_NOSPACE}
	p.must(pb.NewMaintenanceClient(c.ActiveConnection()).Alarm(p.ctx, alarm))
	p.sees("#members .learner", "Not ready for promotion: the member has not started")
	p.sees("#alarms", "NOSPACE")
	p.look("trouble")
	p.must(c.MemberRemove(p.ctx, added.Member.ID))
}

func addUsers(p *page, c *clientv3.Client) {
	for _, name := range []string{"root", "shop"} {
		p.must(c.RoleAdd(p.ctx, name))
		p.must(c.UserAdd(p.ctx, name, "secret"))
		p.must(c.UserGrantRole(p.ctx, name, name))
	}
	p.must(c.RoleGrantPermission(p.ctx, "shop", "/shop/", "/shop0", clientv3.PermissionType(clientv3.PermRead)))
	p.must(c.AuthEnable(p.ctx))
	p.sees("body", "^Quartet Sign in .* Sign in$") // and nothing else
}

func refusesStrangers(t *testing.T, addr string) {
	for _, path := range []string{"cluster", "leases", "keys", "key?key=/shop/banner", "events"} {
		resp, err := http.Get("http://" + addr + "/api/" + path)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusUnauthorized && resp.StatusCode != http.StatusForbidden {
			t.Errorf("%s without a user: %s", path, resp.Status)
		}
	}
}

func signIn(p *page) {
	as := func(name, password string) {
		p.write("[name=Name]", name)
		p.write("[name=Password]", password)
		p.click("#sign-in button")
	}
	as("root", "guess")
	p.sees("#refused", "authentication failed")
	p.look("sign-in")

	as("shop", "secret")
	p.sees("#state", "requires the root role")
	if got := run(p, chromedp.Evaluate[int](`(r => (r.open('GET', 'api/leases', false), r.setRequestHeader('Authorization', sessionStorage.token), r.send(), r.status))(new XMLHttpRequest)`)); got != http.StatusForbidden {
		p.t.Errorf("leases for a user who is not root: status %d", got)
	}
	p.sees("#keys", "banner")
	p.write("#prefix", "/registry/")
	p.sees("#keys", "^Permission denied. Enter a prefix")
	p.sees("#live", "permission denied")
	p.click("#sign-out")

	as("root", "secret")
	p.sees("#members", "leader")
	p.sees("#leases", "/workers/")
	p.sees("#count", "120 keys")
}
