package acceptance

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestStatusOfEmptyStoreHasSizes(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		status, err := pb.NewMaintenanceClient(tg.conn).Status(testContext(t), &pb.StatusRequest{})
		if err != nil || status.DbSizeInUse <= 0 || status.DbSizeInUse > status.DbSize {
			t.Errorf("status %v, error %v", status, err)
		}
	})
}
