package apply_test

import (
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/apply/applytest"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

func TestPreviewListsWhatConcernsTheLessor(t *testing.T) {
	const last = 5 // of the session
	command := storetest.Command
	gateway := func(lease int64) *logpb.Command {
		return command(logpb.Command_GATEWAY, &logpb.Gateway{Name: "g", Lease: lease, Ttl: 5})
	}
	claim := func(expected uint64) *logpb.Command {
		return command(logpb.Command_LESSOR_CLAIM, &logpb.LessorClaim{Expected: expected})
	}
	revoke := command(logpb.Command_LEASE_REVOKE, &etcdserverpb.LeaseRevokeRequest{ID: 1})
	forbidden := &logpb.Command{Kind: revoke.Kind, Body: revoke.Body, User: "mallory", AuthRevision: auth.AnyRevision}
	put := command(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: []byte("k"), Lease: 1})
	// Lease 3 has no keys, so anybody may revoke it until a key is attached.
	revokeEmpty := command(logpb.Command_LEASE_REVOKE, &etcdserverpb.LeaseRevokeRequest{ID: 3})
	attach := &etcdserverpb.PutRequest{Key: []byte("secret"), Lease: 3}
	putByRoot := command(logpb.Command_PUT, attach)
	putByBob := command(logpb.Command_PUT, attach)
	for _, c := range []*logpb.Command{revokeEmpty, putByBob} {
		c.User, c.AuthRevision = "bob", auth.AnyRevision
	}
	inner := &etcdserverpb.TxnRequest{Success: []*etcdserverpb.RequestOp{{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: attach}}}}
	txnByRoot := command(logpb.Command_TXN, &etcdserverpb.TxnRequest{
		Failure: []*etcdserverpb.RequestOp{{Request: &etcdserverpb.RequestOp_RequestTxn{RequestTxn: inner}}},
	})

	s := applytest.Load(t, rowstoretest.Memory(t).Open(t))
	s.Apply(gateway(1), put, claim(0), command(logpb.Command_LEASE_GRANT, &etcdserverpb.LeaseGrantRequest{ID: 3, TTL: 5}))
	rules := auth.New()
	rules.Enabled = true
	open := []outcome.Effect{{Session: 1, Last: last}}
	type commands = []*logpb.Command
	for name, c := range map[string]struct {
		seq      uint64
		commands commands
		want     string
	}{
		"a revocation":         {last + 1, commands{put, revoke}, "REVOKE 1"},
		"a duplicate":          {last, commands{revoke, revoke}, "REVOKE 1"},
		"a gap":                {last + 2, commands{revoke}, ""},
		"no permission":        {last + 1, commands{forbidden}, "MAYBE_REVOKE 1"},
		"the caller's put":     {last + 1, commands{putByBob, revokeEmpty}, "REVOKE 3"},
		"another user's put":   {last + 1, commands{putByRoot, putByBob, revokeEmpty}, "MAYBE_REVOKE 3"},
		"another user's txn":   {last + 1, commands{putByBob, txnByRoot, revokeEmpty}, "MAYBE_REVOKE 3"},
		"a closed session":     {last + 1, commands{{Kind: logpb.Command_SESSION_CLOSE}, revoke}, ""},
		"an alarm":             {last + 1, commands{{Kind: logpb.Command_ALARM}, revoke}, "MAYBE_REVOKE 1"},
		"a grant":              {last + 1, commands{command(logpb.Command_LEASE_GRANT, &etcdserverpb.LeaseGrantRequest{ID: 2})}, "GRANT 2"},
		"an old and new claim": {last + 1, commands{claim(0), claim(s.View().Claim)}, "CLAIM 0"},
		"a restarted gateway":  {last + 1, commands{gateway(1), gateway(2)}, "GRANT 1, GRANT 2, MAYBE_REVOKE 1"},
	} {
		preview := apply.NewPreview(s.Rows, s.View(), rules, open)
		pending, err := preview.Entries([]*consensuspb.Entry{{Payload: encode(&logpb.Batch{Session: 1, FirstSeq: c.seq, Commands: c.commands})}})
		must(t, err)
		var got []string
		for _, p := range pending {
			got = append(got, fmt.Sprint(p.Op, " ", p.Id))
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: got %q, want %s", name, got, c.want)
		}
	}
}
