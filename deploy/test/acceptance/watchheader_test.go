package acceptance

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// backlogRevisions is the number of revisions after which etcd splits the backlog of a watcher.
const backlogRevisions = 1000

// writeUntilStopped puts keys of the scene from several goroutines and through all endpoints, until stop is called.
func (s *scene) writeUntilStopped() (stop func()) {
	const writers = 4
	ctx, cancel := context.WithCancel(s.ctx)
	var writing sync.WaitGroup
	for i := range writers {
		writing.Go(func() {
			for ctx.Err() == nil {
				_, err := s.tg.client.Put(s.ctx, string(s.k(fmt.Sprint("busy/", i))), "v") // a canceled put could reach the next test
				if err != nil {
					s.t.Errorf("concurrent put: %v", err)
					return
				}
			}
		})
	}
	return func() {
		cancel()
		writing.Wait()
	}
}

// clientAt returns a clientv3 of one endpoint, with the default retries.
func (s *scene) clientAt(endpoint string) *clientv3.Client {
	s.t.Helper()
	client, err := s.tg.Client(endpoint)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { client.Close() })
	return client
}

func TestWatchAfterAListHasAllEventsUpToEachHeader(t *testing.T) {
	if testing.Short() {
		t.Skip("is a load test")
	}
	const clientsPerEndpoint, rounds = 4, 12
	onEach(t, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		defer s.writeUntilStopped()()
		var watching sync.WaitGroup
		defer watching.Wait()
		for _, endpoint := range slices.Repeat(tg.Endpoints(), clientsPerEndpoint) {
			client := s.clientAt(endpoint)
			watching.Go(func() {
				for range rounds {
					err := s.listAndWatch(client)
					if err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
	})
}

// listAndWatch lists the scene's keys, writes one, and checks the first responses of a watch from the list's revision.
// Every revision has one event in the scene.
func (s *scene) listAndWatch(client *clientv3.Client) error {
	const responses = 3
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	list, err := client.Get(ctx, s.prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	put, err := client.Put(ctx, string(s.k("own")), "v")
	if err != nil {
		return err
	}
	next := list.Header.Revision + 1
	watch := client.Watch(ctx, s.prefix, clientv3.WithPrefix(), clientv3.WithRev(next))
	for range responses {
		resp := <-watch
		if len(resp.Events) == 0 {
			return fmt.Errorf("a response has no events: %+v", resp)
		}
		for _, ev := range resp.Events {
			if ev.Kv.ModRevision != next {
				return fmt.Errorf("got revision %s, want %s", s.rev(ev.Kv.ModRevision), s.rev(next))
			}
			next++
		}
		header := resp.Header.Revision
		if header != next-1 && len(resp.Events) != backlogRevisions {
			return fmt.Errorf("the events up to %s have the header %s", s.rev(next-1), s.rev(header))
		}
		if header < put.Header.Revision {
			return fmt.Errorf("a backlog up to %s was split at %s", s.rev(put.Header.Revision), s.rev(header))
		}
	}
	return nil
}

func TestWatchBacklogIsSplitAfterThousandRevisionsOfTheWatcher(t *testing.T) {
	if testing.Short() {
		t.Skip("writes thousands of revisions")
	}
	const writes = 2100 // putMany spreads them over seven keys
	onEach(t, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		s.putMany(writes)
		for _, c := range []struct {
			req  *pb.WatchCreateRequest
			want []int
		}{
			{s.allWatched(), []int{backlogRevisions, backlogRevisions, writes % backlogRevisions}},
			{&pb.WatchCreateRequest{Key: s.k("0"), RangeEnd: s.k("3"), PrevKv: true}, []int{writes / 7 * 3}},
			{&pb.WatchCreateRequest{Key: s.k("3"), Fragment: true}, []int{writes / 7}},
		} {
			c.req.StartRevision = s.base + 1
			w := s.watching(c.req)
			for _, events := range c.want {
				resp := w.recv()
				if len(resp.Events) != events || resp.Header.Revision != s.base+writes {
					t.Fatalf("got %d events with the header %s, want %d with +%d", len(resp.Events), s.header(resp.Header), events, writes)
				}
			}
		}
	})
}

func TestSyncedWatchersGetOneResponseForEachRevision(t *testing.T) {
	if testing.Short() {
		t.Skip("is a load test")
	}
	const watchers, writes = 300, 120 // etcd merges revisions once 128 responses wait for a stream
	onEach(t, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		var streams []*watchStream
		for range watchers {
			streams = append(streams, s.watching(s.allWatched()))
		}
		s.putMany(writes)
		for _, w := range streams {
			for revision := s.base + 1; revision <= s.base+writes; revision++ {
				resp := w.recv()
				if len(resp.Events) != 1 || resp.Events[0].Kv.ModRevision != revision || resp.Header.Revision != revision {
					t.Fatalf("got %s, want only revision %s", s.showWatch(resp), s.rev(revision))
				}
			}
		}
	})
}
