package acceptance

import (
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/harness"
)

// TestDeadGatewaysLeaveTheList: lists name those that serve, and clients that ask
// for endpoints find no dead ones for long.
func TestDeadGatewaysLeaveTheList(t *testing.T) {
	onFresh(t, harness.Options{Members: 1, Gateways: 2}, func(t *testing.T, tg *target) {
		ctx := slowContext(t)
		listed := func() (urls []string) {
			list, err := tg.client.MemberList(ctx)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range list.Members {
				urls = append(urls, m.ClientURLs...)
			}
			slices.Sort(urls)
			return urls
		}
		if urls := listed(); len(urls) != 2 {
			t.Fatalf("listed %v", urls)
		}
		found, err := clientv3.NewFromURL(tg.Endpoints()[0])
		if err != nil {
			t.Fatal(err)
		}
		defer found.Close()
		if err := found.Sync(ctx); err != nil || len(found.Endpoints()) != 2 {
			t.Fatalf("a client of one gateway finds %v, %v", found.Endpoints(), err)
		}
		if err := tg.Kill(ctx, "gatewayd-2"); err != nil {
			t.Fatal(err)
		}
		want := []string{"http://" + tg.Endpoints()[0]}
		for !slices.Equal(listed(), want) {
			select {
			case <-time.After(200 * time.Millisecond):
			case <-ctx.Done():
				t.Fatalf("still listed: %v", listed())
			}
		}
		leases, err := tg.client.Leases(ctx)
		if err != nil || len(leases.Leases) != 0 {
			t.Errorf("leases of a cluster without any: %v, %v", leases, err)
		}
	}, harness.Split)
}
