package acceptance

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

func TestStatusOfEmptyStoreHasSizes(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		status, err := pb.NewMaintenanceClient(tg.conn).Status(testContext(t), &pb.StatusRequest{})
		if err != nil || status.DbSizeInUse <= 0 || status.DbSizeInUse > status.DbSize {
			t.Errorf("status %v, error %v", status, err)
		}
	})
}

// awaitStatus runs "quartet status" until its output, with wrapped lines joined, and its error satisfy a condition.
func awaitStatus(t *testing.T, tg *target, endpoints string, holds func(out string, err error) bool) {
	t.Helper()
	for ctx := testContext(t); ; {
		out, err := tg.Quartet(ctx, "status", "--endpoints", endpoints)
		if holds(unwrap(out), err) {
			return
		}
		if clock.Sleep(ctx, 250*time.Millisecond) != nil {
			t.Fatalf("the last status of %s: %v\n%s", endpoints, err, out)
		}
	}
}
