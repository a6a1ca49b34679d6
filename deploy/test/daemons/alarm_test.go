package daemons

import (
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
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
