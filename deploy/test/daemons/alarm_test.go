package daemons

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/gatewayd"
)

func TestStoresLeaveAnOperatorsAlarmRaised(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		const beyondGrace = 20 * time.Second
		maintenance, ctx := etcdserverpb.NewMaintenanceClient(c.gateway(t, nil).conn(t)), testContext(t)
		time.Sleep(beyondGrace) // a store takes an alarm at its start for its own
		for _, m := range c.members {
			_, err := maintenance.Alarm(ctx, &etcdserverpb.AlarmRequest{
				Action: etcdserverpb.AlarmRequest_ACTIVATE, MemberID: m.id, Alarm: etcdserverpb.AlarmType_NOSPACE,
			})
			check(t, err)
		}
		time.Sleep(beyondGrace)
		if resp, err := maintenance.Alarm(ctx, &etcdserverpb.AlarmRequest{}); len(resp.GetAlarms()) != len(c.members) {
			t.Errorf("the alarms are %v, %v", resp.GetAlarms(), err)
		}
	})
}

func TestDisarmedAlarmStaysOffUntilAWriteIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := (&testCluster{bubble: true, quota: 10_000}).start(t, 3), testContext(t)
		admin := c.gateway(t, nil).client(t)
		idle := c.gateway(t, func(config *gatewayd.Config) { config.Name = "gateway-2" }).client(t)
		requireAlarms := func(want int, when string) {
			t.Helper()
			list, err := admin.AlarmList(ctx)
			check(t, err)
			if len(list.Alarms) != want {
				t.Fatalf("%s: the alarms are %v, want %d", when, list.Alarms, want)
			}
		}
		disarm := func() {
			_, err := admin.AlarmDisarm(ctx, &clientv3.AlarmMember{})
			check(t, err)
		}
		_, err := admin.Put(ctx, "large", strings.Repeat("v", 20_000))
		check(t, err)
		time.Sleep(time.Second)
		requireAlarms(3, "over the quota")

		writes := map[string]func() error{
			"put":   func() error { _, err := idle.Put(ctx, "k", "v"); return err },
			"txn":   func() error { _, err := idle.Txn(ctx).Else(clientv3.OpPut("k", "v")).Commit(); return err },
			"grant": func() error { _, err := idle.Grant(ctx, 60); return err },
			"txn with a negative revision": func() error { // the gateway proposes it as TXN_V3
				_, err := idle.Txn(ctx).Then(clientv3.OpPut("k", "v"), clientv3.OpGet("k", clientv3.WithRev(-1))).Commit()
				return err
			},
		}
		for name, write := range writes {
			disarm()
			_, err = admin.Txn(ctx).Then(clientv3.OpDelete("large")).Commit()
			check(t, err)
			time.Sleep(time.Second)
			requireAlarms(0, "after a disarm and a delete")
			err = write()
			if !errors.Is(err, rpctypes.ErrNoSpace) {
				t.Fatalf("%s: %v", name, err)
			}
			requireAlarms(1, "after a refused "+name)
		}

		last, err := admin.Get(ctx, "k")
		check(t, err)
		_, err = admin.Compact(ctx, last.Header.Revision)
		check(t, err)
		disarm()
		check(t, writes["put"]())
	})
}
