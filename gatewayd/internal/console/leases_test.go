package console

import (
	"context"
	"errors"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/clock"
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

// slow is a gateway with 100 leases that delays each response.
type slow struct {
	grpc.ClientConnInterface
	delay time.Duration
}

func (s slow) Invoke(ctx context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	list, ok := reply.(*pb.LeaseLeasesResponse)
	if ok {
		for id := range int64(100) {
			list.Leases = append(list.Leases, &pb.LeaseStatus{ID: id})
		}
	}
	return status.FromContextError(clock.Sleep(ctx, s.delay)).Err()
}

func TestLeasesOfASlowCluster(t *testing.T) {
	for delay, want := range map[time.Duration]string{4 * time.Second: `"Count":100`, time.Minute: "the cluster has not responded in time"} {
		synctest.Test(t, func(t *testing.T) {
			w := httptest.NewRecorder()
			New(Config{}, Deps{Conn: slow{delay: delay}}).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), "GET", "http://localhost/api/leases", nil))
			if !strings.Contains(w.Body.String(), want) {
				t.Errorf("with a delay of %v, the response is %q, want %q", delay, w.Body, want)
			}
		})
	}
}
