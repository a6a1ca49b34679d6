package acceptance

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func txnOf(requests ...any) *pb.TxnRequest { return &pb.TxnRequest{Success: ops(requests...)} }

// newLastScene returns a scene whose keys follow those of all other tests, so that it may use open-ended deletes.
func newLastScene(t *testing.T, tg *target) *scene {
	t.Helper()
	if tg.Kind() == harness.Running {
		t.Skip("an open-ended delete could harm a running cluster")
	}
	s := newScene(t, tg)
	s.prefix = "\xff\xff\xff/"
	s.must(s.delFrom(""))
	s.rebase()
	return s
}

func (s *scene) delFrom(name string) *pb.DeleteRangeRequest {
	return &pb.DeleteRangeRequest{Key: s.k(name), RangeEnd: []byte{0}, PrevKv: true}
}

// lastEvents reads a watch up to the put of the key "end". It returns the last event of each key in each revision, because
// Quartet omits the other events.
func (w *watchStream) lastEvents() (shown []string) {
	w.s.t.Helper()
	var events []*mvccpb.Event
	for len(events) == 0 || w.s.key(events[len(events)-1].Kv.Key) != "end" {
		events = append(events, w.recv().Events...)
	}
	for i, e := range events[:len(events)-1] {
		same := func(later *mvccpb.Event) bool {
			return later.Kv.ModRevision == e.Kv.ModRevision && string(later.Kv.Key) == string(e.Kv.Key)
		}
		if !slices.ContainsFunc(events[i+1:], same) {
			shown = append(shown, fmt.Sprintf("%v %s prev %s", e.Type, w.s.showKV(e.Kv), w.s.showKV(e.PrevKv)))
		}
	}
	return shown
}

func TestTxnChangesAKeySeveralTimes(t *testing.T) {
	onEach(t, func(t *testing.T, tg *target) {
		s := newLastScene(t, tg)
		lease := s.grant(600)
		leased := func(name, value string) *pb.PutRequest {
			return &pb.PutRequest{Key: s.k(name), Value: []byte(value), Lease: lease, PrevKv: true}
		}
		s.must(txnOf(leased("b", "1"), leased("c", "1"), leased("d", "1")))
		watch := s.allWatched()
		watch.PrevKv = true
		live := s.watching(watch)

		s.want("put and delete of a new key", txnOf(txnOf(leased("a", "1")), s.get("a"), txnOf(s.del("a")), s.get("a")),
			"+2 then {txn 0 then {put +2}; range +2 [a=1(+2,+2,v1,lease)] count 1; txn 0 then {delete +2 deleted 1}; range +2 [] count 0}")
		s.want("put and delete of a stored key", txnOf(s.put("d", "2"), s.delFrom("d")),
			"+3 then {put +3; delete +3 deleted 1 prev [d=2(+1,+3,v2)]}")
		s.want("delete and put", txnOf(s.delFrom("c"), s.put("c", "2"), leased("e", "1")),
			"+4 then {delete +4 deleted 1 prev [c=1(+1,+1,v1,lease)]; put +4; put +4}")
		s.want("the final state", s.all(), "+4 [b=1(+1,+1,v1,lease) c=2(+4,+4,v1) e=1(+4,+4,v1,lease)] count 3")
		s.want("an earlier state", &pb.RangeRequest{Key: s.k("c"), Revision: s.base + 3}, "+4 [c=1(+1,+1,v1,lease)] count 1")
		s.must(&pb.LeaseRevokeRequest{ID: lease})
		s.want("after the revocation", s.all(), "+5 [c=2(+4,+4,v1)] count 1")
		s.must(s.put("end", ""))

		want := []string{
			"DELETE a=(0,+2,v0) prev -",
			"DELETE d=(0,+3,v0) prev d=1(+1,+1,v1,lease)",
			"PUT c=2(+4,+4,v1) prev -",
			"PUT e=1(+4,+4,v1,lease) prev -",
			"DELETE b=(0,+5,v0) prev b=1(+1,+1,v1,lease)",
			"DELETE e=(0,+5,v0) prev e=1(+4,+4,v1,lease)",
		}
		watch.StartRevision = s.base + 2
		for name, w := range map[string]*watchStream{"live": live, "later": s.watching(watch)} {
			got := w.lastEvents()
			if !slices.Equal(got, want) {
				t.Errorf("the %s watcher:\n got %q\nwant %q", name, got, want)
			}
		}
		s.must(s.delFrom(""))
	})
}

func TestNegativeRevisionInTxn(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		if tg.has(badRangeInTxnSplitsMembers) {
			t.Skip(badRangeInTxnSplitsMembers.why)
		}
		s := newScene(t, tg)
		check := func(when string, revision int64, compacted bool) {
			t.Helper()
			get := &pb.RangeRequest{Key: s.k("a"), Revision: revision}
			s.must(get, get, &pb.TxnRequest{Success: ops(s.put("a", "1")), Failure: ops(get)})
			for name, txn := range map[string]*pb.TxnRequest{
				"read-only": txnOf(get), "writing": txnOf(s.put("a", "2"), get), "nested": txnOf(txnOf(get)),
			} {
				got := s.do(txn)
				if (compacted && got != errCompacted) || (!compacted && !strings.Contains(got, "count 1")) {
					t.Errorf("revision %d in a %s transaction %s: %s", revision, name, when, got)
				}
			}
		}
		check("before a compaction", -1, false)
		check("before a compaction", -2, true)
		s.must(&pb.CompactionRequest{Revision: s.revision()})
		check("after a compaction", -1, true)
	})
}

// randomTxn returns a transaction on a few keys, so that its operations often overlap.
func (s *scene) randomTxn(r *rand.Rand, lease int64, depth int) *pb.TxnRequest {
	name := func() string { return fmt.Sprint(r.IntN(8)) }
	end := func() []byte { return [][]byte{nil, {0}, s.k(name())}[r.IntN(3)] }
	branch := func() (list []*pb.RequestOp) {
		for range r.IntN(6 - 2*depth) {
			switch x := r.IntN(10); {
			case x < 3 && depth < 2:
				list = append(list, op(s.randomTxn(r, lease, depth+1)))
			case x < 6:
				put := s.put(name(), fmt.Sprint(r.IntN(100)))
				put.Lease, put.PrevKv = lease*r.Int64N(2), r.IntN(2) == 0
				list = append(list, op(put))
			case x < 8:
				list = append(list, op(&pb.DeleteRangeRequest{Key: s.k(name()), RangeEnd: end(), PrevKv: r.IntN(2) == 0}))
			default:
				get := &pb.RangeRequest{Key: s.k(name()), RangeEnd: end(), Limit: r.Int64N(3), CountOnly: r.IntN(4) == 0}
				if r.IntN(20) == 0 {
					get.Revision = -2
				}
				list = append(list, op(get))
			}
		}
		return list
	}
	if r.IntN(3) > 0 {
		return &pb.TxnRequest{Success: branch()}
	}
	return &pb.TxnRequest{Compare: []*pb.Compare{s.ifVersion(name(), equal, r.Int64N(2))}, Success: branch(), Failure: branch()}
}

// randomTranscript runs the same random transactions on every target, and returns all that a client sees of them.
func randomTranscript(t *testing.T, tg *target) (lines []string) {
	t.Helper()
	s := newLastScene(t, tg)
	s.ctx = patientContext(t)
	r := rand.New(rand.NewPCG(1, 2))
	watch := s.allWatched()
	watch.PrevKv = true
	live := s.watching(watch)
	for range 8 {
		lease := s.grant(600)
		for range 100 {
			earlier := s.all()
			earlier.Revision = s.revision()
			lines = append(lines, s.do(s.randomTxn(r, lease, 0)), s.do(s.all()), s.do(earlier))
		}
		lines = append(lines, s.do(&pb.LeaseRevokeRequest{ID: lease}))
	}
	s.must(s.put("end", ""))
	watch.StartRevision = s.base + 1
	lines = slices.Concat(lines, live.lastEvents(), s.watching(watch).lastEvents())
	s.must(s.delFrom(""))
	return lines
}

func TestRandomTransactionsAreThoseOfEtcd(t *testing.T) {
	tier.Etcd.Require(t)
	want := randomTranscript(t, current.sharedTarget(t, harness.Etcd37))
	onEach(t, func(t *testing.T, tg *target) {
		if !tg.Kind().Quartet() {
			t.Skip("etcd 3.7 is the reference")
		}
		got := randomTranscript(t, tg)
		for i := range min(len(got), len(want)) {
			if got[i] != want[i] {
				t.Fatalf("line %d:\n got %s\nwant %s", i, got[i], want[i])
			}
		}
		if len(got) != len(want) {
			t.Errorf("%d lines, want %d", len(got), len(want))
		}
	})
}
