package apply_test

import (
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// refusals are what was said to commands that were refused.
func refusals(e *apply.Effects) (all []string) {
	for i := range e.Outcomes {
		if text := e.Outcomes[i].Outcome.Error; text != "" {
			all = append(all, text)
		}
	}
	return all
}

// TestLeaseOfASnapshotIsUsedAgain: no entry granted it, and it is a lease like any other
// however often it is asked for.
func TestLeaseOfASnapshotIsUsedAgain(t *testing.T) {
	w := newWorld(t, true)
	restored := row.Lease{TTL: 60}
	if err := w.rows.Append(engine.Row{Key: row.LeaseKey(7), Value: restored.Encode()}); err != nil {
		t.Fatal(err)
	}
	w.append(&logpb.Batch{Commands: []*logpb.Command{{Kind: logpb.Command_SESSION_OPEN, Body: encode(&logpb.SessionOpen{Nonce: []byte("n")})}}})
	w.apply()
	for range 3 {
		if got := refusals(w.do(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: []byte("k"), Lease: 7})); got != nil {
			t.Errorf("a put: %q", got)
		}
		w.checkpoint()
	}
	w.do(logpb.Command_LEASE_EXPIRE, &logpb.LeaseExpire{Leases: []*logpb.LeaseFence{{Id: 7}}})
	if v := w.machine.View(); v.Keys != 0 {
		t.Errorf("%d keys outlive their lease", v.Keys)
	}
}
