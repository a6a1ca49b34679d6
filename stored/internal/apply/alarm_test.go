package apply_test

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/version"
)

func TestOnlyTheCompactorsTxnPassesNoSpace(t *testing.T) {
	const noSpace, corrupt = "etcdserver: mvcc: database space exceeded", "etcdserver: corrupt cluster"
	key := []byte("compact_rev_key")
	w := newWorld(t, true)
	w.append(&logpb.Batch{Commands: []*logpb.Command{{Kind: logpb.Command_SESSION_OPEN, Body: encode(&logpb.SessionOpen{Nonce: []byte("n")})}}})
	raise := func(alarm pb.AlarmType) {
		w.do(logpb.Command_ALARM, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: alarm})
	}
	// try applies the compactor's transaction after a change, and returns its error.
	try := func(kind logpb.Command_Kind, needs uint32, change func(*pb.TxnRequest, *pb.PutRequest)) string {
		t.Helper()
		put := &pb.PutRequest{Key: key, Value: []byte("9223372036854775807")}
		txn := &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: key, Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{}}},
			Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}},
			Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}},
		}
		if change != nil {
			change(txn, put)
		}
		w.next[1]++
		w.append(&logpb.Batch{Session: 1, FirstSeq: w.next[1], Needs: needs, Commands: []*logpb.Command{{Kind: kind, Body: encode(txn)}}})
		outcomes := w.apply().Outcomes
		return outcomes[len(outcomes)-1].Outcome.Error
	}
	raise(pb.AlarmType_NOSPACE)

	// Releases 0.1.0 and 0.2.0 apply these two entries, so the results must be theirs.
	if got := try(logpb.Command_TXN, 0, nil); got != noSpace {
		t.Errorf("as a TXN: %q", got)
	}
	if got, want := try(logpb.Command_COMPACTOR_TXN, 1, nil), try(1000, 1, nil); got != want || got == "" {
		t.Errorf("in an entry of protocol 1: %q, want %q", got, want)
	}

	for name, change := range map[string]func(*pb.TxnRequest, *pb.PutRequest){
		"another key":      func(_ *pb.TxnRequest, p *pb.PutRequest) { p.Key = []byte("compact_rev_key2") },
		"a long value":     func(_ *pb.TxnRequest, p *pb.PutRequest) { p.Value = make([]byte, 21) },
		"the old value":    func(_ *pb.TxnRequest, p *pb.PutRequest) { p.Value, p.IgnoreValue = nil, true },
		"a lease":          func(_ *pb.TxnRequest, p *pb.PutRequest) { p.Lease = 1 },
		"two puts":         func(r *pb.TxnRequest, _ *pb.PutRequest) { r.Success = append(r.Success, r.Success[0]) },
		"a put on failure": func(r *pb.TxnRequest, _ *pb.PutRequest) { r.Failure = r.Success },
		"swapped branches": func(r *pb.TxnRequest, _ *pb.PutRequest) { r.Failure, r.Success = r.Success, r.Failure },
	} {
		if got := try(logpb.Command_COMPACTOR_TXN, version.CompactorTxn, change); got != noSpace {
			t.Errorf("with %s: %q", name, got)
		}
	}
	if got := try(logpb.Command_COMPACTOR_TXN, version.CompactorTxn, nil); got != "" || w.machine.View().Revision != 2 {
		t.Errorf("the compactor's transaction: %q at revision %d", got, w.machine.View().Revision)
	}
	raise(pb.AlarmType_CORRUPT)
	if got := try(logpb.Command_COMPACTOR_TXN, version.CompactorTxn, nil); got != corrupt {
		t.Errorf("in a corrupt cluster: %q", got)
	}
}
