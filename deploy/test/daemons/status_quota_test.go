package daemons

import "testing"

// etcd never reports a quota of 0. JSON would omit the field, and scripts divide by it.
func TestStatusReportsAQuotaAboveTheSizeIfThereIsNone(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		client := c.gateway(t, nil).client(t)
		status, err := client.Status(testContext(t), client.Endpoints()[0])
		check(t, err)
		if status.DbSizeQuota <= status.DbSize {
			t.Errorf("the quota is %d, and the size is %d", status.DbSizeQuota, status.DbSize)
		}
	})
}
