package follow

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// fake is an etcd 3.4 whose watch sends what the test supplies. A nil response breaks the watch.
type fake struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	pb.UnimplementedLeaseServer
	pb.UnimplementedMaintenanceServer
	endpoint                string
	version                 atomic.Value
	responses               chan *pb.WatchResponse
	revision, compact, term atomic.Int64
	// termAfterEntry becomes the term when the server applies a Raft entry.
	termAfterEntry atomic.Int64
}

func startFake(t *testing.T, revision int64, options ...grpc.ServerOption) *fake {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	f := &fake{endpoint: listener.Addr().String(), responses: make(chan *pb.WatchResponse, 100)}
	f.revision.Store(revision)
	f.version.Store("3.4.23")
	server := grpc.NewServer(options...)
	pb.RegisterKVServer(server, f)
	pb.RegisterWatchServer(server, f)
	pb.RegisterLeaseServer(server, f)
	pb.RegisterMaintenanceServer(server, f)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return f
}

func (f *fake) open(t *testing.T) *Source {
	return open(t, clientv3.Config{Endpoints: []string{f.endpoint}})
}

func (f *fake) Range(_ context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if r.Revision != 0 && r.Revision < f.compact.Load() {
		return nil, rpctypes.ErrGRPCCompacted
	}
	return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: f.revision.Load(), RaftTerm: uint64(f.term.Load())}}, nil
}

func (f *fake) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Version: f.version.Load().(string)}, nil
}

func (f *fake) Alarm(context.Context, *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	f.term.Store(f.termAfterEntry.Load())
	return &pb.AlarmResponse{}, nil
}

func (f *fake) LeaseLeases(context.Context, *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	return &pb.LeaseLeasesResponse{}, nil
}

// LeaseTimeToLive knows lease 1, which LeaseLeases omits.
func (f *fake) LeaseTimeToLive(_ context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	if r.ID == 1 {
		return &pb.LeaseTimeToLiveResponse{TTL: -1, GrantedTTL: 60}, nil
	}
	return &pb.LeaseTimeToLiveResponse{TTL: -1}, nil
}

func (f *fake) Snapshot(_ *pb.SnapshotRequest, rpc pb.Maintenance_SnapshotServer) error {
	return rpc.Send(&pb.SnapshotResponse{Blob: make([]byte, 4096+32)})
}

func (f *fake) Watch(rpc pb.Watch_WatchServer) error {
	for response := (&pb.WatchResponse{Created: true}); response != nil; {
		if err := rpc.Send(response); err != nil {
			return err
		}
		select {
		case response = <-f.responses:
		case <-rpc.Context().Done():
			return nil
		}
	}
	return rpctypes.ErrGRPCNoLeader
}

// send queues a response whose header has the server's revision.
func (f *fake) send(fragment bool, events ...*mvccpb.Event) {
	f.responses <- &pb.WatchResponse{Header: &pb.ResponseHeader{Revision: f.revision.Load()}, Fragment: fragment, Events: events}
}

func put(revision int64, key string) *mvccpb.Event {
	return &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte(key), ModRevision: revision}}
}

func del(revision int64, key string) *mvccpb.Event {
	event := put(revision, key)
	event.Type = mvccpb.Event_DELETE
	return event
}

func at(revision int64, events ...*mvccpb.Event) Position {
	w := witnessOf(events)
	return Position{Revision: revision, Witness: w[:]}
}

func TestWitness(t *testing.T) {
	type events = []*mvccpb.Event
	for name, c := range map[string]struct {
		before, now events
		compact     int64
		same        bool
	}{
		"same":                    {events{put(5, "a"), del(5, "b")}, events{put(5, "a"), del(5, "b")}, 0, true},
		"other put":               {events{put(5, "a")}, events{put(5, "b")}, 5, false},
		"additional put":          {events{put(5, "a")}, events{put(5, "b"), put(5, "a")}, 0, false},
		"missing put":             {events{put(5, "a")}, nil, 5, false},
		"other delete":            {events{del(5, "a")}, events{del(5, "b")}, 0, false},
		"missing delete":          {events{del(5, "a")}, nil, 4, false},
		"compacted delete":        {events{del(5, "a")}, nil, 5, true},
		"compacted in a snapshot": {nil, events{del(5, "a")}, 5, true},
		"compacted earlier put":   {events{put(5, "a"), del(5, "a")}, nil, 5, true},
		"put after a bump":        {nil, events{put(5, "a")}, 5, false},
	} {
		t.Run(name, func(t *testing.T) {
			server := startFake(t, 6)
			server.compact.Store(c.compact)
			server.send(false, append(c.now, put(6, "z"))...)
			if f := startFollower(t, server.open(t), at(5, c.before...)); c.same {
				f.reach(6)
			} else {
				f.fails(ErrOtherHistory, 5)
			}
		})
	}
}

func TestLowerTermIsConfirmed(t *testing.T) {
	server := startFake(t, 1)
	server.termAfterEntry.Store(3)
	startFollower(t, server.open(t), Position{Revision: 1, Term: 3}).reach(1)
	startFollower(t, server.open(t), Position{Revision: 1, Term: 4}).fails(ErrOtherHistory, 1)
}

func TestSkippedRevisionIsAGap(t *testing.T) {
	for compact, want := range map[int64]error{0: ErrOtherHistory, 3: ErrCompacted} {
		server := startFake(t, 4)
		server.compact.Store(compact)
		server.send(false, put(2, "a"), put(4, "a"))
		startFollower(t, server.open(t), at(1)).fails(want, 2)
	}
}

func TestCompactionDuringCatchUpMayDropDeletes(t *testing.T) {
	server := startFake(t, 4)
	server.send(false, put(2, "a"))
	server.send(false, put(3, "a"))
	server.compact.Store(2)
	f := startFollower(t, server.open(t), at(1)).reach(3)
	server.compact.Store(4)
	server.send(false, put(4, "a"))
	f.fails(ErrCompacted, 3)
}

func TestBrokenFragmentsAreNotDelivered(t *testing.T) {
	server := startFake(t, 3)
	server.send(true, put(2, "a"), put(3, "a"))
	server.responses <- nil
	server.send(true, put(2, "a"), put(3, "a"))
	server.send(false, put(3, "b"))
	if f := startFollower(t, server.open(t), at(1)).reach(3); len(f.revisions[1].Events) != 2 {
		t.Fatalf("revision 3 has the events %v", f.revisions[1].Events)
	}
}

func TestBatchesAreBounded(t *testing.T) {
	const last = 13
	server := startFake(t, last)
	var events []*mvccpb.Event
	for revision := int64(2); revision <= last; revision++ {
		events = append(events, put(revision, strings.Repeat("k", batchBytes/4)))
	}
	server.send(false, events...)
	f := startFollower(t, server.open(t), at(1))
	f.until(func() bool {
		if len(f.last.Revisions) > 4 {
			t.Fatalf("a batch has %d revisions", len(f.last.Revisions))
		}
		return f.position.Revision == last
	})
}

func TestReadAheadIsBounded(t *testing.T) {
	w := newWatch(false)
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := w.enqueue(ctx, response{bytes: readAheadBytes}); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("enqueue did not wait for space: %v", err)
	}
}

func TestStalledWatchMovesToAnotherEndpoint(t *testing.T) {
	silent, healthy := startFake(t, 2), startFake(t, 2)
	for range 20 { // a busy machine can make a watch of the healthy endpoint stall too, after it has taken a response
		healthy.send(false, put(2, "a"))
		healthy.responses <- nil
	}
	s := open(t, clientv3.Config{Endpoints: []string{silent.endpoint, healthy.endpoint}})
	s.limits.stall = 20 * time.Millisecond
	startFollower(t, s, at(1)).reach(2)
}

func TestLongCatchUpIsNotAStall(t *testing.T) {
	slow, other := startFake(t, 10_000_000), startFake(t, 0)
	s := open(t, clientv3.Config{Endpoints: []string{slow.endpoint, other.endpoint}})
	s.limits.stall = time.Nanosecond
	f := startFollower(t, s, at(1))
	f.until(func() bool { return f.count == 10 })
	if f.last.SourceRevision != 10_000_000 {
		t.Fatalf("the source's revision is %d", f.last.SourceRevision)
	}
}

func TestEndOfLeaseIsConfirmedAndWaitsForItsRevision(t *testing.T) {
	server := startFake(t, 2)
	f := startFollower(t, server.open(t), at(1), 1, 2)
	f.until(func() bool { return f.count == 10 })
	server.send(false, del(2, "a"))
	f.until(func() bool { return len(f.revoked) > 0 })
	if len(f.revoked) != 1 || f.revoked[2] != 2 {
		t.Fatalf("revoked, with the positions: %v", f.revoked)
	}
}

func TestLeaseIDGrantedAgainIsNotRevoked(t *testing.T) {
	event := put(6, "a")
	event.Kv.Lease = 7
	revisions := []Revision{{Number: 6, Events: []*mvccpb.Event{event}}}
	ended := sweep{ended: []int64{7}, revision: 5}
	for _, listFirst := range []bool{true, false} {
		table := newLeaseTable(nil)
		table.advance(nil, []Lease{{7, 10}}, 4)
		if listFirst {
			table.merge(ended)
		} else {
			table.advance(revisions, nil, 6)
			table.merge(ended)
			if _, revoked := table.advance(nil, nil, 6); len(revoked) > 0 {
				t.Fatal("a lease with a newer key was revoked")
			}
		}
		if len(table.unreported(revisions)) != 1 {
			t.Fatal("the new lease is not looked up")
		}
		if granted, revoked := table.advance(revisions, []Lease{{7, 20}}, 6); len(granted) != 1 || len(revoked) > 0 {
			t.Fatalf("granted: %v, revoked: %v", granted, revoked)
		}
	}
}

func TestStreamReturnsTheHandlersError(t *testing.T) {
	want := errors.New("disk full")
	if err := startFake(t, 1).open(t).Stream(t.Context(), at(1), nil, func(Batch) error { return want }); !errors.Is(err, want) {
		t.Fatal(err)
	}
}

func TestCorruptSnapshotLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	_, err := startFake(t, 1).open(t).Snapshot(t.Context(), "", filepath.Join(dir, "snapshot"), nil)
	if files, _ := os.ReadDir(dir); err == nil || !strings.Contains(err.Error(), "checksum") || len(files) > 0 {
		t.Fatalf("error: %v, files: %v", err, files)
	}
}

func TestTLS(t *testing.T) {
	issuer := httptest.NewTLSServer(nil)
	defer issuer.Close()
	server := startFake(t, 2, grpc.Creds(credentials.NewServerTLSFromCert(&issuer.TLS.Certificates[0])))
	server.send(false, put(2, "a"))
	roots := x509.NewCertPool()
	roots.AddCert(issuer.Certificate())
	s := open(t, clientv3.Config{Endpoints: []string{"https://" + server.endpoint}, TLS: &tls.Config{RootCAs: roots}})
	startFollower(t, s, at(1)).reach(2)
}
