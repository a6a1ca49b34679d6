package acceptance

import (
	"context"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/gatewayd"
)

// restartWith restarts one daemon of a member with further flags: the process itself in
// split, the member's only one elsewhere.
func (tg *target) restartWith(t *testing.T, daemon string, number int, flags ...string) {
	t.Helper()
	name := fmt.Sprintf("m%d", number)
	if tg.Kind() == harness.Split {
		name = fmt.Sprintf("%s-%d", daemon, number)
	}
	ctx := testContext(t)
	if err := tg.Terminate(ctx, name); err != nil {
		t.Fatal(err)
	}
	if err := tg.RestartWith(name, flags...); err != nil {
		t.Fatal(err)
	}
	if err := tg.WaitHealthy(ctx, name); err != nil {
		t.Fatal(err)
	}
}

const (
	errLearner         = "error FailedPrecondition: etcdserver: rpc not supported for learner"
	errLearnerNotReady = "error FailedPrecondition: etcdserver: can only promote a learner member which is in sync with leader"
	errTooManyLearners = "error FailedPrecondition: etcdserver: too many learner members in cluster"
)

// TestLearners adds the maximum number of learners to a single voter. It checks the errors, which are etcd's, the requests
// that a learner serves, and its promotion. It omits etcd, which drops some membership changes at random.
func TestLearners(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 1}, func(t *testing.T, tg *target) {
		const allowed = 2
		tg.restartWith(t, "consensusd", 1, "--max-learners=2")
		if err := tg.WaitReady(testContext(t)); err != nil { // after a slow restart, the gateway briefly refuses calls
			t.Fatal(err)
		}
		cluster := pb.NewClusterClient(tg.conn)
		nobody, err := cluster.MemberAdd(testContext(t), &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}, IsLearner: true})
		if err != nil {
			t.Fatal(err)
		}
		promote := func(id uint64) string {
			_, err := cluster.MemberPromote(testContext(t), &pb.MemberPromoteRequest{ID: id})
			return showError(err)
		}
		if got := promote(nobody.Member.ID); got != errLearnerNotReady {
			t.Errorf("promote one that is not there: %s", got)
		}
		if _, err := cluster.MemberRemove(testContext(t), &pb.MemberRemoveRequest{ID: nobody.Member.ID}); err != nil {
			t.Fatal(err)
		}
		var learners []harness.Member
		for range allowed {
			m, err := tg.Grow(testContext(t), true)
			if err != nil {
				t.Fatal(err)
			}
			learners = append(learners, m)
		}
		_, err = cluster.MemberAdd(testContext(t), &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}, IsLearner: true})
		if got := showError(err); got != errTooManyLearners {
			t.Errorf("add one more: %s", got)
		}
		learnerRefuses(t, tg, learners[0])
		tg.restartWith(t, "gatewayd", 2, "--learner-watches")
		learnerWatches(t, tg, learners[0])

		// By hand, as soon as it is in sync, and only once.
		id := statusOf(t, tg.client, learners[0].Endpoint).Header.MemberId
		got := promote(id)
		for ctx := testContext(t); got == errLearnerNotReady && ctx.Err() == nil; {
			got = promote(id)
		}
		if got != showError(nil) {
			t.Errorf("promote: %s", got)
		}
		if got, want := promote(id), "error FailedPrecondition: etcdserver: can only promote a learner member"; got != want {
			t.Errorf("promote a voter: %s", got)
		}
	}, harness.Compact, harness.Split)
}

// learnerRefuses expects of a learner what etcd's serves, and that it says what it is.
func learnerRefuses(t *testing.T, tg *target, m harness.Member) {
	t.Helper()
	if _, err := tg.client.Put(testContext(t), "learnt", "1"); err != nil {
		t.Fatal(err)
	}
	conn, err := dial(m.Endpoint)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	kv := pb.NewKVClient(conn)
	var header metadata.MD
	for ctx := testContext(t); ; {
		resp, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("learnt"), Serializable: true}, grpc.Header(&header))
		if err != nil {
			t.Fatalf("a serializable read: %v", err)
		}
		if len(resp.Kvs) == 1 {
			break
		}
	}
	if got := header.Get(gatewayd.FromLearner); len(got) != 1 || got[0] != "true" {
		t.Errorf("a learner's answer has the metadata %v", header)
	}
	for name, call := range map[string]func(context.Context) error{
		"a linearizable read": func(ctx context.Context) error {
			_, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("learnt")})
			return err
		},
		"a put": func(ctx context.Context) error {
			_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("learnt")})
			return err
		},
		"a list of members": func(ctx context.Context) error {
			_, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{})
			return err
		},
		"a watch": func(ctx context.Context) error {
			stream, err := pb.NewWatchClient(conn).Watch(ctx)
			if err == nil {
				_, err = stream.Recv()
			}
			return err
		},
	} {
		if got := showError(call(testContext(t))); got != errLearner {
			t.Errorf("%s: %s", name, got)
		}
	}
}

// learnerWatches expects a watch at a learner to bring what is written elsewhere.
func learnerWatches(t *testing.T, tg *target, m harness.Member) {
	t.Helper()
	conn, err := dial(m.Endpoint)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	stream, err := pb.NewWatchClient(conn).Watch(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("learnt")}}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: create}); err != nil {
		t.Fatal(err)
	}
	if created, err := stream.Recv(); err != nil || !created.Created {
		t.Fatalf("watch at a learner: %v, %v", created, err)
	}
	if header, err := stream.Header(); err != nil || len(header.Get(gatewayd.FromLearner)) != 1 {
		t.Errorf("a learner's watch has the metadata %v, %v", header, err)
	}
	if _, err := tg.client.Put(testContext(t), "learnt", "2"); err != nil {
		t.Fatal(err)
	}
	for {
		resp, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range resp.Events {
			if string(e.Kv.Value) == "2" {
				return
			}
		}
	}
}

// TestLearnersPromoteThemselves where the operator says so, though a plain client of etcd
// has added them.
func TestLearnersPromoteThemselves(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 1}, func(t *testing.T, tg *target) {
		tg.restartWith(t, "consensusd", 1, "--promote-learners")
		if _, err := tg.Grow(testContext(t), true); err != nil {
			t.Fatal(err)
		}
		waitVoters(t, tg, 2)
	}, harness.Compact, harness.Split)
}
