package feed

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/inproc"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// fakeStore has one delete in each revision from purged on. It responds to every call after a delay.
type fakeStore struct {
	storepb.UnimplementedStoreServer
	delay  time.Duration
	purged int64
	// compressed is the feed of a caller that accepts compression.
	compressed []*buspb.Batch
}

func (s fakeStore) History(r *storepb.HistoryRequest, stream storepb.Store_HistoryServer) error {
	err := clock.Sleep(stream.Context(), s.delay)
	if err == nil && r.From < s.purged {
		return rpctypes.ErrGRPCCompacted
	}
	for revision := r.From; revision <= r.To && err == nil; revision++ {
		event := &buspb.Event{Delete: true}
		if r.PrevKv && revision > s.purged {
			event.PrevKv = []byte("+prev")
		}
		err = stream.Send(&storepb.HistoryChunk{Through: revision, Revisions: []*buspb.Revision{{Revision: revision, Events: []*buspb.Event{event}}}})
	}
	return err
}

func (s fakeStore) Follow(r *storepb.FollowRequest, stream storepb.Store_FollowServer) error {
	err := clock.Sleep(stream.Context(), s.delay)
	if err != nil {
		return err
	}
	if int64(r.After.Index) < s.purged {
		return errs.ErrFollowBehind
	}
	if !r.Compression || s.compressed == nil {
		return stream.Send(&buspb.Batch{})
	}
	for _, b := range s.compressed {
		err = errors.Join(err, stream.Send(b))
	}
	return err
}

// fakeLeader reports a fixed list of members, of which member 1 leads.
type fakeLeader struct {
	consensuspb.UnimplementedConsensusServer
	members []*consensuspb.Member
}

func (l fakeLeader) Observe(_ *consensuspb.ObserveRequest, stream consensuspb.Consensus_ObserveServer) error {
	err := stream.Send(&consensuspb.Status{ClusterId: 1, MemberId: 1, Epoch: 1, Term: 1, Leader: 1, Role: consensuspb.Status_LEADER, Members: l.members})
	<-stream.Context().Done()
	return err
}

// startStores returns the Stores of a gateway that is bound to member 1. It must run in a synctest bubble.
func startStores(t *testing.T, stores [3]fakeStore) *Stores {
	fabric := inproc.NewFabric()
	var leader fakeLeader
	for i, store := range stores {
		member := &consensuspb.Member{Id: uint64(i + 1), ConsensusAddress: "leader", StoreAddress: fmt.Sprint("store", i+1)}
		leader.members = append(leader.members, member)
		server := fabric.Server(member.StoreAddress)
		storepb.RegisterStoreServer(server, store)
		t.Cleanup(server.Stop)
	}
	server := fabric.Server("leader")
	consensuspb.RegisterConsensusServer(server, leader)
	t.Cleanup(server.Stop)

	directory := cluster.New(cluster.Config{SilenceMax: time.Hour, Seeds: []string{"leader"}, Dialer: fabric})
	var running sync.WaitGroup
	running.Go(func() { _ = directory.Run(t.Context()) })
	t.Cleanup(running.Wait)
	synctest.Wait()
	first := func() uint64 { return 1 }
	return NewStores(directory, first, first)
}

// readHistory returns the revision and the previous value of each requested event.
func readHistory(ctx context.Context, s *Stores, r *storepb.HistoryRequest) (string, error) {
	stream, err := s.History(ctx, r)
	if err != nil {
		return "", err
	}
	var events []string
	for {
		chunk, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return strings.Join(events, " "), nil
		}
		if err != nil {
			return "", err
		}
		for _, revision := range chunk.Revisions {
			if revision.Revision >= r.From {
				events = append(events, fmt.Sprintf("%d%s", revision.Revision, revision.Events[0].PrevKv))
			}
		}
	}
}

func TestHistoryPrefersAStoreThatHasNotPurged(t *testing.T) {
	slow, frozen := fakeStore{delay: 5 * time.Second}, fakeStore{delay: time.Hour}
	purged, purgedPrevKV := fakeStore{purged: 8}, fakeStore{purged: 7}
	const complete = "7+prev 8+prev"
	const givenUp = cluster.Patience + time.Minute // once with the previous values, and once without
	for name, c := range map[string]struct {
		stores   [3]fakeStore
		ordinary bool
		want     string // empty for "compacted"
		took     time.Duration
	}{
		"only a slow store has the events":          {stores: [3]fakeStore{slow, purged, purged}, want: complete, took: slow.delay},
		"only the last store has the events":        {stores: [3]fakeStore{purged, purged, {}}, want: complete},
		"only a slow store has the previous values": {stores: [3]fakeStore{slow, purgedPrevKV, purgedPrevKV}, want: complete, took: slow.delay},
		"no store has the previous values":          {stores: [3]fakeStore{purged, purgedPrevKV, purged}, want: "7 8+prev"},
		"no store has the events":                   {stores: [3]fakeStore{purged, purged, purged}},
		"a stuck store may have the events":         {stores: [3]fakeStore{frozen, purged, purged}, took: 2 * givenUp},
		"an ordinary read beside a frozen store":    {stores: [3]fakeStore{frozen, purged, {}}, ordinary: true, took: cluster.Patience},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, began := startStores(t, c.stores), time.Now()
				got, err := readHistory(t.Context(), s, &storepb.HistoryRequest{From: 7, To: 8, PrevKv: true, Retained: !c.ordinary})
				if got != c.want || errors.Is(err, rpctypes.ErrGRPCCompacted) != (c.want == "") || time.Since(began) != c.took {
					t.Errorf("got %q and the error %v after %v, want %q after %v", got, err, time.Since(began), c.want, c.took)
				}
			})
		})
	}
}

func TestFollowWaitsBrieflyForAStoreThatHasThePosition(t *testing.T) {
	behind, slow, frozen := fakeStore{purged: 8}, fakeStore{delay: cluster.Patience / 2}, fakeStore{delay: time.Hour}
	for name, c := range map[string]struct {
		stores [3]fakeStore
		err    error
		took   time.Duration
	}{
		"a slow store has it": {stores: [3]fakeStore{behind, behind, slow}, took: slow.delay},
		"no store has it":     {stores: [3]fakeStore{behind, behind, behind}, err: errs.ErrFollowBehind},
		"a store is frozen":   {stores: [3]fakeStore{behind, behind, frozen}, err: errs.ErrFollowBehind, took: cluster.Patience},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, began := startStores(t, c.stores), time.Now()
				_, err := s.Follow(t.Context(), logid.ID{Epoch: 1, Index: 7, Term: 1})
				if !errors.Is(err, c.err) || time.Since(began) != c.took {
					t.Errorf("got %v after %v, want %v after %v", err, time.Since(began), c.err, c.took)
				}
			})
		})
	}
}

func TestFollowDecompressesAndEndsAtACorruptBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		want := &buspb.Batch{Revisions: []*buspb.Revision{{Events: []*buspb.Event{{Kv: make([]byte, 8<<10)}}}}}
		valid := bus.Compress(want)
		corrupt := bus.Compress(want)
		corrupt.CompressedChecksum++
		s := startStores(t, [3]fakeStore{{compressed: []*buspb.Batch{valid, valid, corrupt, valid}}})
		feed, err := s.Follow(t.Context(), logid.ID{Epoch: 1, Index: 7, Term: 1})
		if err != nil {
			t.Fatal(err)
		}
		var equal []bool
		err = bus.Each(feed, func(b *buspb.Batch) { equal = append(equal, proto.Equal(b, want)) })
		if fmt.Sprint(equal) != "[true true]" || !strings.Contains(fmt.Sprint(err), "checksum") {
			t.Errorf("the batches are correct: %v; the feed ended with %v", equal, err)
		}
	})
}
