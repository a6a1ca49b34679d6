package acceptance

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// requestTimeoutMin is the part of the request timeout that does not depend on the election timeout.
const requestTimeoutMin = 5 * time.Second

// TestOutage takes two of three members away for longer than the request timeout. A client without retries must wait for
// that timeout, and then get etcd's error. clientv3 must get its responses when the members return.
func TestOutage(t *testing.T) {
	tier.Slow.Require(t)
	kinds := requireTargets(t, harness.Compact, harness.Split, harness.Etcd37)
	t.Parallel()
	for name, o := range map[string]outage{
		"dead":   {func(tg *target, name string) error { return tg.Kill(t.Context(), name) }, (*target).Restart},
		"silent": {(*target).Pause, (*target).Resume},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onFresh(t, harness.Options{Members: 3}, o.run, kinds...)
		})
	}
}

// outage has the functions that take a process away and bring it back.
type outage struct {
	begin, end func(tg *target, process string) error
}

func (o outage) run(t *testing.T, tg *target) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*testWithin)
	defer cancel()
	lease, err := tg.client.Grant(ctx, 600)
	if err != nil {
		t.Fatal(err)
	}
	client, err := tg.Client(tg.Endpoints()[0])
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	toMajority(t, tg, o.begin)
	eventually(ctx, t, "the first member knows no leader", func() bool {
		_, err := pb.NewKVClient(tg.conn).Range(clientv3.WithRequireLeader(ctx), &pb.RangeRequest{Key: []byte("k"), Serializable: true})
		return err != nil && showError(err) == "error Unavailable: etcdserver: no leader"
	})

	const writers = 6
	var waiting sync.WaitGroup
	for i := range writers {
		for name, call := range map[string]func() error{
			"get":   func() error { return failure(client.Get(ctx, "k")) },
			"put":   func() error { return failure(client.Put(ctx, fmt.Sprint("once/", i), "")) },
			"grant": func() error { return failure(client.Grant(ctx, 600)) },
			"ttl":   func() error { return failure(client.TimeToLive(ctx, lease.ID)) },
		} {
			waiting.Go(func() {
				err := call()
				if err != nil {
					t.Errorf("%s of clientv3: %v", name, err)
				}
			})
		}
	}
	checkErrorsWithoutALeader(ctx, t, tg, int64(lease.ID))
	// This call also keeps the return of the members away from the request timeout of the waiting writes.
	brief, cancelBrief := context.WithTimeout(ctx, time.Second)
	defer cancelBrief()
	_, err = client.Put(brief, "failed", "")
	deadline, _ := brief.Deadline()
	if err == nil || time.Now().Before(deadline) {
		t.Errorf("a put of clientv3 failed with %v, and not at its deadline", err)
	}
	toMajority(t, tg, o.end)
	waiting.Wait()

	all, err := client.Get(ctx, "", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	if all.Count != writers || all.Header.Revision != 1+writers {
		t.Errorf("revision %d has the keys %v; want each put of clientv3 once, and no failed write", all.Header.Revision, all.Kvs)
	}
}

// toMajority applies an action to the processes that run Raft for the second and the third member.
func toMajority(t *testing.T, tg *target, action func(*target, string) error) {
	names := []string{"m2", "m3"}
	if tg.Kind() == harness.Split {
		names = []string{"consensusd-2", "consensusd-3"}
	}
	for _, name := range names {
		err := action(tg, name)
		if err != nil {
			t.Error(err)
		}
	}
}

// failure drops the response of a call.
func failure[Response any](_ Response, err error) error { return err }

// checkErrorsWithoutALeader makes calls without retries at the first endpoint, over gRPC and as JSON.
func checkErrorsWithoutALeader(ctx context.Context, t *testing.T, tg *target, lease int64) {
	const (
		timedOut    = "error Unavailable: etcdserver: request timed out"
		notProposed = "error DeadlineExceeded: context deadline exceeded"
		noLeader    = "error Unavailable: etcdserver: no leader"
	)
	key := []byte("failed")
	kv := pb.NewKVClient(tg.conn)
	leases := pb.NewLeaseClient(tg.conn)
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key}}}
	post := func(path string) error { return postKey(ctx, "http://"+tg.Endpoints()[0]+path) }
	var calls sync.WaitGroup
	for _, c := range []struct {
		name, want string
		call       func() error
	}{
		{"range", timedOut, func() error { return failure(kv.Range(ctx, &pb.RangeRequest{Key: key})) }},
		{"put", notProposed, func() error { return failure(kv.Put(ctx, &pb.PutRequest{Key: key})) }},
		{"delete", notProposed, func() error { return failure(kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key})) }},
		{"txn", notProposed, func() error { return failure(kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{put}})) }},
		{"grant", notProposed, func() error { return failure(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 60})) }},
		{"revoke", notProposed, func() error { return failure(leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease})) }},
		{"ttl", noLeader, func() error { return failure(leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: lease})) }},
		{"keep-alive", noLeader, func() error { return renewOnce(ctx, leases, lease) }},
		{"JSON range", `503 {"code":14,"message":"etcdserver:requesttimedout"}`, func() error { return post("/v3/kv/range") }},
		{"JSON put", `504 {"code":4,"message":"contextdeadlineexceeded"}`, func() error { return post("/v3/kv/put") }},
	} {
		calls.Go(func() {
			began := time.Now()
			err := c.call()
			if err == nil || !strings.HasSuffix(showError(err), c.want) {
				t.Errorf("%s: got %v, want %s", c.name, err, c.want)
			}
			// The reads of etcd share a read index, and fail together with the first one that has waited for it.
			sharesTimeout := strings.HasSuffix(c.name, "range") && tg.Kind() == harness.Etcd37
			took := time.Since(began)
			if took < requestTimeoutMin && !sharesTimeout {
				t.Errorf("%s failed after %v, before the request timeout", c.name, took)
			}
		})
	}
	calls.Wait()
}

func renewOnce(ctx context.Context, leases pb.LeaseClient, lease int64) error {
	stream, err := leases.LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: lease}) // Recv reports a failure
	return failure(stream.Recv())
}

// postKey posts a request with a key. It returns the HTTP status and the body as an error, without the white space that
// protojson varies.
func postKey(ctx context.Context, url string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(`{"key":"eA=="}`))
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	body = oldErrorFields.ReplaceAll(body, nil)
	return fmt.Errorf("%d %s", response.StatusCode, strings.Join(strings.Fields(string(body)), ""))
}
