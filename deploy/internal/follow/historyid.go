package follow

import (
	"context"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// HistoryID returns the random ID that a Quartet cluster draws when it is created or restored. It returns 0 if the ID
// cannot be read, as from etcd.
func (s *Source) HistoryID(ctx context.Context) (id uint64) {
	_ = s.call(ctx, func(m *member) error {
		// A source without this service is healthy, so the error must not close the shared connection.
		cluster, _ := unary(ctx, m.limits.call, gatewaypb.NewOverviewClient(m.conn).Get, &gatewaypb.GetRequest{})
		id = cluster.GetHistory()
		return nil
	})
	return id
}
