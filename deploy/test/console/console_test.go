// Package console tests the console in headless Chromium. To keep the screenshots:
//
//	QUARTET_TESTS=browser go test ./deploy/test/console -artifacts -outputdir /tmp -v
package console

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestConsole uses every view while the cluster receives keys, enables auth and loses its members.
func TestConsole(t *testing.T) {
	tier.Browser.Require(t)
	t.Parallel()
	p := newPage(t)
	cluster := startCluster(p)
	c, err := cluster.Client(cluster.Endpoints()[0])
	p.must(c, err)
	defer c.Close()

	putKeys(p, c)
	p.do(chromedp.EmulateViewport(1280, 800), chromedp.Navigate(p.url))
	p.sees("#figures", "^607 keys .*B live data .*B history .*B on disk 1 lease$")
	browseTree(p)
	searchKeys(p)
	readValues(p)
	readHistory(p, c)
	watchEvents(p, c)
	seeLeases(p, c)
	seeLoad(p, c)
	seeUsage(p)
	seePlots(p, cluster)
	seeOverview(p)
	readLargeValues(p, c)
	seeAlarm(p, c)
	enableAuth(p, c)
	browseAsUser(p)
	browseAsRoot(p)
	loseMembers(p, cluster)
}

// startCluster starts three members, of which m1 serves the console.
func startCluster(p *page) *harness.Cluster {
	cluster, err := harness.Start(p.ctx, harness.Options{Kind: harness.Compact, Binaries: harness.NewBinaries(p.t.TempDir())})
	p.must(cluster, err)
	p.t.Cleanup(func() { cluster.Close() })
	port, err := ports.Free(1)
	p.must(port, err)
	p.url = "http://" + ports.Loopback(port)
	p.must(nil, cluster.Terminate(p.ctx, "m1"))
	p.must(nil, cluster.RestartWith("m1", "--console-listen="+p.url))
	p.must(nil, cluster.WaitReady(p.ctx))
	return cluster
}

func seeOverview(p *page) {
	p.follow("#views", "Overview")
	p.sees("#health", `^Healthy: 3 members, 3 gateways Leader m\d, term \d.* tolerates the failure of 1 member\.$`)
	p.sees("#picture", `^Cluster Release \S+ 3 members .* share one process\. (m\d gatewayd \S+ req/s · \d+ watchers? CPU \d+% of [\d.]+ cores? consensusd [^·]+ stored badger · [^·]+ ?){3}$`)
	p.click("#raft summary")
	p.click("#gateways summary")
	p.sees("#members", `^(m\d .*(leader|follower) Healthy .*term \d+, committed \d.*applied \S+ 0 behind.*){3}`)
	p.sees("#gateways", `m1 \S+ 3 [1-9]\d* [\d.,]+ [\d.,]+`)
	p.sees(".time-axis", `^(\d\d:\d\d:\d\d ?){3}$`)
	p.press(".plot:nth-of-type(5) .area", kb.ArrowLeft)
	p.sees(".plot:nth-of-type(5) output", `^\d\d:\d\d:\d\d \S+/s$`)
	p.click(".plot:nth-of-type(2) .area")
	p.sees(".plot:nth-of-type(2) output", `^\d\d:\d\d:\d\d \S+/s$`)
	p.look("overview")
}

// seeLeases creates more leases, and more keys of one lease, than the view lists.
func seeLeases(p *page, c *clientv3.Client) {
	p.follow("#views", "Leases")
	p.sees("#leases", `^1 lease as .* /shop/\\xff\\u202e\\n<i>&\+% \S+ of 3,600 s$`)
	for range 20 {
		p.must(c.Grant(p.ctx, 7200))
	}
	first, err := c.Grant(p.ctx, 900)
	p.must(first, err)
	for i := range 5 {
		p.must(c.Put(p.ctx, fmt.Sprintf("/workers/%d", i), "", clientv3.WithLease(first.ID)))
	}
	p.click("#refresh")
	p.sees("#leases", fmt.Sprintf(`^22 leases .* %x (/workers/\d ){3}and 2 more \d+ of 900 s .* and 2 more with a longer`, first.ID))
	p.look("leases")
	p.follow("#leases", "/workers/")
	p.sees("#value", "The value is empty")
}

func seeAlarm(p *page, c *clientv3.Client) {
	p.follow("#views", "Overview")
	added, err := c.MemberAddAsLearner(p.ctx, []string{"http://127.0.0.1:1"})
	p.must(added, err)
	maintenance := pb.NewMaintenanceClient(c.ActiveConnection())
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: added.Member.ID, Alarm: pb.AlarmType_NOSPACE}
	p.must(maintenance.Alarm(p.ctx, alarm))
	p.sees(".member:last-child", "^New member learner not started$")
	p.click("#raft summary")
	p.sees("#members .learner", "learner The member has not started")
	p.sees("#health", "^Failing: .*NOSPACE")
	p.look("alarm")
	alarm.Action = pb.AlarmRequest_DEACTIVATE
	p.must(maintenance.Alarm(p.ctx, alarm))
	p.must(c.MemberRemove(p.ctx, added.Member.ID))
}

func loseMembers(p *page, cluster *harness.Cluster) {
	p.follow("#views", "Overview")
	p.must(nil, cluster.Kill(p.ctx, "m3"))
	p.do(chromedp.Reload())
	p.sees("#health", "^Degraded: the cluster serves.* 2 of 3 voters healthy, the next failure")
	p.sees(".member.down", "^m3 down gatewayd not responding consensusd not responding stored not responding leased not responding$")
	p.sees("#journal", `m3 stopped responding .* member \w+ was removed from the cluster .* was added as a learner`)
	p.click("#raft summary")
	p.sees("#members .down", `^m3 down Not responding Last seen \S+ \d+ s ago`)
	p.look("member-down")

	p.must(nil, cluster.Pause("m2"))
	p.do(chromedp.Reload())
	p.sees("#health", "^Failing: .* reaches no quorum .*linearizable reads fail Remedy: This gateway reaches only 1 of 3 voters")
	p.look("no-quorum")
	p.open("#/keys?prefix=/shop/&key=/shop/banner")
	p.sees("#browser", "config.json.*Open until six")
	p.follow("#views", "Users")
	p.sees("#main", "cannot reach a quorum")

	p.follow("#views", "Overview")
	p.must(nil, cluster.Kill(p.ctx, "m1"))
	p.sees("#main", "^The gateway is not responding. This is the status of .*1 of 3 voters")
	p.look("gateway-down")
}
