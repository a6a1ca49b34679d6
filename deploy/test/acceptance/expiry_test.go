package acceptance

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"
)

func TestLeasesThatExpireTogetherGetSeparateRevisions(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for many leases")
	}
	const leases, ttl = 600, 5
	onEach(t, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		watch := s.allWatched()
		watch.Filters = []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}
		w := s.watching(watch)
		var grants errgroup.Group
		ids := make([]int64, leases)
		for i := range leases {
			grants.Go(func() error {
				l, err := s.lease.LeaseGrant(s.ctx, &pb.LeaseGrantRequest{TTL: ttl})
				if err == nil {
					ids[i] = l.ID
					_, err = s.kv.Put(s.ctx, &pb.PutRequest{Key: s.k(fmt.Sprint(i)), Lease: l.ID})
				}
				return err
			})
		}
		if err := grants.Wait(); err != nil {
			t.Fatal(err)
		}
		s.renewTogether(ids)
		revisions := map[int64]bool{}
		for deleted := 0; deleted < leases; {
			for _, ev := range w.recv().Events {
				revisions[ev.Kv.ModRevision] = true
				deleted++
			}
		}
		if len(revisions) != leases {
			t.Errorf("%d leases expired in %d revisions", leases, len(revisions))
		}
	})
}

// renewTogether renews leases on one stream, so that their deadlines are nearly the same.
func (s *scene) renewTogether(ids []int64) {
	s.t.Helper()
	stream, err := s.lease.LeaseKeepAlive(s.ctx)
	for i := 0; i < len(ids) && err == nil; i++ {
		err = stream.Send(&pb.LeaseKeepAliveRequest{ID: ids[i]})
	}
	for i := 0; i < len(ids) && err == nil; i++ {
		_, err = stream.Recv()
	}
	if err != nil {
		s.t.Fatalf("keep-alive: %v", err)
	}
}
