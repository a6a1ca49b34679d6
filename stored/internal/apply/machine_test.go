package apply_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
)

func TestMachineFollowsOnlyItsOwnLog(t *testing.T) {
	for _, c := range []struct {
		cluster, epoch, history, index uint64
		want                           error
	}{
		{7, 2, 5, 2, nil}, {7, 3, 6, 2, nil},
		{8, 2, 5, 2, errs.ErrLogMismatch}, {7, 1, 5, 2, errs.ErrLogMismatch}, {7, 2, 6, 2, errs.ErrLogMismatch},
		{7, 2, 5, 1, errs.ErrLogMismatch}, {7, 2, 5, 3, errs.ErrLogMismatch},
	} {
		w := newWorld(t, true)
		w.append(opening("n", ""))
		_, err := w.machine.Apply(&consensuspb.DeliverResponse{ClusterId: 7, Epoch: 2}) // an older release sends no history
		must(t, err)
		origin := logid.Origin{Epoch: 2}
		effects, err := w.machine.Apply(&consensuspb.DeliverResponse{ClusterId: 7, Epoch: 2, History: 5, Origin: origin.Proto(), Entries: w.log})
		must(t, err)
		before := w.machine.View()
		w.reload()
		if effects.At != before.Log || before.Term != 1 || before.Origin != origin || w.machine.View().Origin != origin {
			t.Errorf("the effects end at %v; the view is %+v, and %+v after a restart", effects.At, before, w.machine.View())
		}
		_, err = w.machine.Apply(&consensuspb.DeliverResponse{
			ClusterId: c.cluster, Epoch: c.epoch, History: c.history, Entries: []*consensuspb.Entry{{Index: c.index, Term: 1}},
		})
		if !errors.Is(err, c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func opening(nonce, owner string) *logpb.Batch {
	body := encode(&logpb.SessionOpen{Nonce: []byte(nonce), Owner: owner})
	return &logpb.Batch{Commands: []*logpb.Command{{Kind: logpb.Command_SESSION_OPEN, Body: body}}}
}

func putIn(session, seq uint64) *logpb.Batch {
	body := encode(&pb.PutRequest{Key: []byte("a")})
	return &logpb.Batch{Session: session, FirstSeq: seq, Commands: []*logpb.Command{{Kind: logpb.Command_PUT, Body: body}}}
}

func TestSessionsOutlastARestart(t *testing.T) {
	w := newWorld(t, true)
	for _, batches := range [][]*logpb.Batch{
		{opening("1", "g"), opening("2", ""), opening("3", "")},
		{opening("4", "g"), putIn(2, 1), putIn(3, 1), putIn(3, 2)}, // session 4 evicts session 1
		{putIn(1, 1), putIn(2, 1), putIn(3, 1), putIn(3, 2), putIn(4, 2)},
	} {
		for _, b := range batches {
			w.append(b)
		}
		w.apply()
		w.reload()
	}
	last := make(map[uint64]uint64)
	for _, s := range w.machine.Sessions() {
		last[s.Session] = s.Last
	}
	if !maps.Equal(last, map[uint64]uint64{2: 1, 3: 2, 4: 0}) || w.machine.View().Revision != 4 {
		t.Errorf("the sessions are %v at revision %d", last, w.machine.View().Revision)
	}
}

func TestOnlyValidEntriesHaveAnEffect(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	nonce := strings.Repeat("n", 64)
	owner := strings.Repeat("o", 4096)
	twice := &logpb.Batch{Commands: slices.Repeat(opening("x", "").Commands, 2)}
	for _, b := range []*logpb.Batch{opening("", ""), opening(nonce+"n", ""), opening("x", owner+"o"), twice, opening(nonce, owner), putIn(1, 1)} {
		w.append(b)
	}
	malformed := w.log[len(w.log)-1]
	malformed.Payload = append(malformed.Payload, 0xff)
	got := w.show(w.apply())
	if got != "opened session 6\n" {
		t.Error(got)
	}
}

// A store forgets the outcomes that are acknowledged.
func TestOnlyReceivedOutcomesAreAcknowledged(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	for i, c := range []struct{ acked, want uint64 }{{0, 0}, {0, 0}, {1, 1}, {9, 3}} {
		b := putIn(1, uint64(i+1))
		b.Acked = c.acked
		w.append(b)
		got := w.apply().Outcomes[0]
		if got.Kind != outcome.Acked || got.Outcome.Seq != c.want {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestEachRevisionOfAnExpiryCanBeRead(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	expire := &logpb.LeaseExpire{}
	for id := int64(1); id <= 4; id++ {
		w.do(logpb.Command_LEASE_GRANT, &pb.LeaseGrantRequest{ID: id, TTL: 5})
		expire.Leases = append(expire.Leases, &logpb.LeaseFence{Id: id, GrantIndex: uint64(len(w.log))})
	}
	w.expect(daemon, nil, `put key: "a" lease: 1`, `put key: "b" lease: 3`, `put key: "c" lease: 4`)
	before := w.machine.View()
	w.do(logpb.Command_LEASE_EXPIRE_V2, expire)
	w.reload()
	if w.machine.View().Stamp != before.Stamp+3 {
		t.Errorf("three revisions lead from stamp %d to %d", before.Stamp, w.machine.View().Stamp)
	}
	for deleted := range int64(4) {
		n, err := w.state.At(before.Revision+deleted).Count([]byte("a"), nil)
		if err != nil || n != 3-deleted {
			t.Errorf("%d keys remain after %d deletes; %v", n, deleted, err)
		}
	}
}

func TestCheckpointChangesEachLeaseOnce(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	w.expect(daemon, nil, `grant ID: 1 TTL: 9000000000`, `grant ID: 2 TTL: 9`,
		`checkpoint leases {lease {id: 1 grant_index: 2} seconds: 5} leases {lease {id: 1 grant_index: 2} seconds: 1}
			leases {lease {id: 2 grant_index: 3} seconds: 5}`)
	for id := int64(1); id <= 2; id++ {
		got := w.do(logpb.Command_LEASE_REVOKE, &pb.LeaseRevokeRequest{ID: id}).Leases
		if len(got) != 1 || got[0].Remaining != 5 {
			t.Errorf("lease %d: %v", id, got)
		}
	}
}

func TestRareFormsOfWrites(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	w.expect(daemon, nil, `put key: "a"`)
	w.expect(daemon, rpctypes.ErrGRPCLeaseNotFound, `put key: "a" lease: -1`)
	w.expect(daemon, rpctypes.ErrGRPCEmptyKey, `txn success {request_delete_range {range_end: "\0"}}`)
	const recreate = `success {request_delete_range {key: "a"}} success {request_put {key: "a" ignore_lease: true}}`
	w.expectOutcome(rpctypes.ErrGRPCKeyNotFound, recreate, &logpb.Command{Kind: logpb.Command_TXN_V2, Body: w.body(&pb.TxnRequest{}, recreate)})
	// A caller who may only write a key must not get its previous value.
	for _, prevKV := range []bool{false, true} {
		put := &pb.PutRequest{Key: []byte("a"), PrevKv: prevKV}
		del := &pb.DeleteRangeRequest{Key: []byte("a"), PrevKv: prevKV}
		for _, c := range []struct {
			name    string
			request proto.Message
		}{
			{"put", put}, {"txn", &pb.TxnRequest{Success: []*pb.RequestOp{putOp(put)}}},
			{"delete", del}, {"txn", &pb.TxnRequest{Success: []*pb.RequestOp{deleteOp(del)}}},
		} {
			for _, heldMax := range []int{neverSweep, 0} {
				w.machine.HoldAtMost(heldMax)
				w.expect(daemon, nil, `put key: "a" value: "secret"`)
				outcomes := w.do(kinds[c.name].kind, c.request).Outcomes
				got := w.response(&outcomes[len(outcomes)-1].Outcome, kinds[c.name].response)
				if strings.Contains(got, "secret") != prevKV {
					t.Errorf("%s %v returns %s", c.name, c.request, got)
				}
			}
		}
	}
}

func TestOnlyDisarmingCorruptLiftsAFence(t *testing.T) {
	for alarm, left := range map[string]int{"NOSPACE": 1, "CORRUPT": 0} {
		w := openWorld(t, true, neverSweep)
		w.expect(daemon, nil, fmt.Sprintf(`alarm action: ACTIVATE alarm: %d`, mvcc.Fenced), `alarm action: DEACTIVATE alarm: `+alarm)
		if len(w.machine.View().Alarms) != left {
			t.Errorf("disarming %s leaves %v", alarm, w.machine.View().Alarms)
		}
	}
}

func TestCompactionAndDisarmingAreRecorded(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	w.expect(daemon, nil, `put key: "a"`, `alarm action: ACTIVATE alarm: NOSPACE`, `compact revision: 1`, `compact revision: 2`,
		`alarm action: DEACTIVATE alarm: NOSPACE`)
	previous, err := w.state.CompactBefore(2)
	if err != nil || previous != 1 || w.state.Grown.Load() {
		t.Errorf("the previous compaction is %d, and Grown is %t; %v", previous, w.state.Grown.Load(), err)
	}
}
