package acceptance

import (
	"context"
	"io"
	"net/http"
	"regexp"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// floodStreamsMax is several times what a budget of 128 MiB holds.
const floodStreamsMax = 12_000

// openStreams opens watch streams that last until ctx ends. It stops at the first refusal, and returns it.
func openStreams(ctx context.Context, tg *target, streams int) error {
	create := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("idle")}}}
	group, refused := errgroup.WithContext(ctx)
	group.SetLimit(100)
	for i := 0; i < streams && refused.Err() == nil; i++ {
		group.Go(func() error {
			stream, err := pb.NewWatchClient(tg.conn).Watch(ctx)
			if err == nil {
				_ = stream.Send(create) // Recv returns the error
				_, err = stream.Recv()
			}
			return err
		})
	}
	return group.Wait()
}

// pageOf returns the body of a successful response to a GET.
func pageOf(t *testing.T, url string) []byte {
	t.Helper()
	request, err := http.NewRequestWithContext(testContext(t), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s, %v: %.200s", url, response.Status, err, body)
	}
	return body
}

func TestShortageOfMemoryIsReportedAndPasses(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	opts := harness.Options{Members: 1, Env: []string{"QUARTET_MEMBER_MEMORY_BUDGET=128MiB", "QUARTET_GATEWAYD_MEMORY_BUDGET=64MiB"}}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		ctx := patientContext(t)
		flood, endFlood := context.WithCancel(ctx)
		defer endFlood()
		err := openStreams(flood, tg, floodStreamsMax)
		if status.Code(err) != codes.Unavailable {
			t.Fatalf("the streams have ended with %v", err)
		}
		url := "http://" + tg.conn.Target()
		counted := regexp.MustCompile(`grpc_server_handled_total{grpc_code="Unavailable",grpc_method="Watch".* [1-9]`)
		if !counted.Match(pageOf(t, url+"/metrics")) {
			t.Error("gRPC's counters show no refusal")
		}
		for found := false; !found; {
			overview, _ := gatewaypb.NewOverviewClient(tg.conn).Get(ctx, &gatewaypb.GetRequest{}) // a failure has no findings
			found = slices.ContainsFunc(overview.GetFindings(), func(f *gatewaypb.Finding) bool { return f.Kind == "memory" })
			if clock.Sleep(ctx, 50*time.Millisecond) != nil {
				t.Fatalf("the findings are %v", overview.GetFindings())
			}
		}
		pageOf(t, url+"/health")

		s := newScene(t, tg)
		s.ctx = ctx
		_, err = tg.client.KeepAliveOnce(ctx, clientv3.LeaseID(s.grant(60)))
		if err != nil {
			t.Errorf("a keep-alive: %v", err)
		}
		put, err := tg.client.Put(ctx, s.prefix, "")
		if err != nil {
			t.Fatal(err)
		}
		endFlood()
		response := <-tg.client.Watch(ctx, s.prefix, clientv3.WithRev(put.Header.Revision))
		if len(response.Events) != 1 {
			t.Errorf("a watch after the shortage: %v", response.Err())
		}
	}, harness.Compact, harness.Split)
}

// People set GOMEMLIMIT for etcd, where it refuses nobody.
func TestGoMemoryLimitRefusesNobody(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	onFresh(t, harness.Options{Members: 1, Env: []string{"GOMEMLIMIT=64MiB"}}, func(t *testing.T, tg *target) {
		err := openStreams(patientContext(t), tg, 3000)
		if err != nil {
			t.Error(err)
		}
	}, harness.Compact, harness.Split)
}
