package console

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

var errListed = errors.New("leases were listed")

// counting is a gateway that says how many leases there are, and no more.
type counting struct {
	grpc.ClientConnInterface
	leases int64
}

func (c counting) Invoke(_ context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	cluster, ok := reply.(*gatewaypb.Cluster)
	if !ok {
		return errListed
	}
	cluster.Leases = c.leases
	return nil
}

func TestTooManyLeasesAreNotListed(t *testing.T) {
	for leases, listed := range map[int64]bool{leasesSortedMax: true, leasesSortedMax + 1: false} {
		_, err := New(Config{}, Deps{Conn: counting{leases: leases}}).leases(t.Context(), nil)
		if err == nil || errors.Is(err, errListed) != listed {
			t.Errorf("%d leases: %v", leases, err)
		}
	}
}
