package pipeline

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// TestPreviewIsCertainOnlyOfRevocationsThatSucceed previews and applies entries that try to revoke a lease.
func TestPreviewIsCertainOnlyOfRevocationsThatSucceed(t *testing.T) {
	open := func(nonce, owner string) *logpb.Batch {
		c := storetest.Command(logpb.Command_SESSION_OPEN, &logpb.SessionOpen{Nonce: []byte(nonce), Owner: owner})
		return &logpb.Batch{Commands: []*logpb.Command{c}}
	}
	batch := func(session, seq uint64, commands ...*logpb.Command) *logpb.Batch {
		return &logpb.Batch{Session: session, FirstSeq: seq, Commands: commands}
	}
	change := func(r *pb.InternalRaftRequest) *logpb.Command {
		return storetest.Command(logpb.Command_AUTH, &logpb.AuthChange{Request: encode(t, r)})
	}
	byBob := func(c *logpb.Command, revision uint64) *logpb.Command {
		return &logpb.Command{Kind: c.Kind, Body: c.Body, User: "bob", AuthRevision: revision}
	}
	attach := func(key string, lease int64) *logpb.Command {
		return storetest.Command(logpb.Command_PUT, &pb.PutRequest{Key: []byte(key), Lease: lease})
	}
	revoke := storetest.Command(logpb.Command_LEASE_REVOKE, &pb.LeaseRevokeRequest{ID: 1})
	revokeEmpty := storetest.Command(logpb.Command_LEASE_REVOKE, &pb.LeaseRevokeRequest{ID: 2})
	// Session 1 is the one that has been idle for the longest time. Bob may not write the key of lease 1.
	setup := []*logpb.Batch{open("old", "gateway"), open("setup", ""), batch(2, 1,
		storetest.Command(logpb.Command_LEASE_GRANT, &pb.LeaseGrantRequest{ID: 1, TTL: 5}),
		storetest.Command(logpb.Command_LEASE_GRANT, &pb.LeaseGrantRequest{ID: 2, TTL: 5}),
		attach("secret", 1),
		change(&pb.InternalRaftRequest{AuthUserAdd: &pb.AuthUserAddRequest{Name: "root"}}),
		change(&pb.InternalRaftRequest{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}}),
		change(&pb.InternalRaftRequest{AuthUserAdd: &pb.AuthUserAddRequest{Name: "bob"}}),
		change(&pb.InternalRaftRequest{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "writer"}}),
		change(&pb.InternalRaftRequest{AuthRoleGrantPermission: &pb.AuthRoleGrantPermissionRequest{
			Name: "writer", Perm: &authpb.Permission{Key: []byte("k"), PermType: authpb.Permission_WRITE},
		}}),
		change(&pb.InternalRaftRequest{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: "bob", Role: "writer"}}),
		change(&pb.InternalRaftRequest{AuthEnable: &pb.AuthEnableRequest{}}),
	)}
	var untilEviction []*logpb.Batch // opens the 1025th session
	for i := range 1023 {
		untilEviction = append(untilEviction, open(fmt.Sprint(i), ""))
	}
	disableAuth := change(&pb.InternalRaftRequest{AuthDisable: &pb.AuthDisableRequest{}})

	type entries = []*logpb.Batch
	for name, c := range map[string]struct {
		entries entries
		// published is true if the store has published the entries before the preview starts.
		published bool
		revoked   bool
	}{
		"another owner opens a session":    {entries: entries{open("new", "other"), batch(1, 1, revoke)}, revoked: true},
		"the open is repeated":             {entries: entries{open("old", "gateway"), batch(1, 1, revoke)}, revoked: true},
		"the owner opens a new session":    {entries: entries{open("new", "gateway"), batch(1, 1, revoke)}},
		"the limit of sessions is reached": {entries: append(untilEviction, batch(1, 1, revoke))},
		"the caller's token is old":        {entries: entries{batch(1, 1, byBob(attach("k", 2), auth.AnyRevision), byBob(revokeEmpty, 1))}},
		"auth is disabled afterwards":      {entries: entries{batch(1, 1, byBob(revoke, auth.AnyRevision), disableAuth)}},
		"a gap is filled afterwards":       {entries: entries{batch(1, 2, revoke), batch(1, 1, attach("k", 0))}, published: true},
	} {
		t.Run(name, func(t *testing.T) {
			p := newRig(t, rowstoretest.Memory(t), math.MaxInt64)
			must(t, p.applyResponse(responseAfter(t, 0, setup)))
			from := p.State.View()
			r := responseAfter(t, from.Log.Index, c.entries)
			effects, err := p.Machine.Apply(r)
			must(t, err)
			if c.published {
				view := p.Machine.View()
				p.publish(r, effects, &view)
			}
			revoked := len(effects.Leases) > 0
			pending := p.preview(t, from, r)
			certain := slices.ContainsFunc(pending, func(c *storepb.PendingChange) bool { return c.Op == storepb.PendingChange_REVOKE })
			if revoked != c.revoked || certain != c.revoked {
				t.Errorf("revoked: %t, previewed as certain: %t, want both %t", revoked, certain, c.revoked)
			}
		})
	}
}

// preview returns the pending changes of a response that follows a view.
func (r *rig) preview(t *testing.T, from *mvcc.View, response *consensuspb.DeliverResponse) (pending []*storepb.PendingChange) {
	t.Helper()
	r.responses <- response
	must(t, r.Preview(t.Context(), from, func(_ logid.ID, found []*storepb.PendingChange) bool {
		pending = found
		return false
	}))
	return pending
}

// responseAfter returns a response with one entry for each batch, starting after an index.
func responseAfter(t *testing.T, index logid.Index, batches []*logpb.Batch) *consensuspb.DeliverResponse {
	r := &consensuspb.DeliverResponse{Epoch: 1, ClusterId: 7, Term: 1}
	for _, b := range batches {
		index++
		r.Entries = append(r.Entries, &consensuspb.Entry{Index: uint64(index), Term: 1, Payload: encode(t, b)})
	}
	return r
}

func encode(t *testing.T, m proto.Message) []byte {
	t.Helper()
	b, err := proto.Marshal(m)
	must(t, err)
	return b
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
