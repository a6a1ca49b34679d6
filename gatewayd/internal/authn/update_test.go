package authn

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/store"
)

// changingStore sends its last change to a caller that accepts changes, and counts its other responses.
type changingStore struct {
	state *auth.State
	last  *logpb.AuthChange
	epoch uint64
	whole int
}

func (s *changingStore) addRole(t *testing.T, name string) {
	request := &pb.InternalRaftRequest{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: name}}
	next, err := s.state.Next(request, nil)
	if err != nil {
		t.Fatal(err)
	}
	s.state, s.last = next.State, &logpb.AuthChange{}
	s.last.Request, _ = proto.Marshal(request)
}

func (s *changingStore) Read(_ context.Context, r *storepb.ReadRequest, _ store.Floor) (store.Result, error) {
	var ask logpb.AuthState
	err := proto.Unmarshal(r.Body, &ask)
	result := &storepb.ReadResult{At: &logpb.LogID{Epoch: s.epoch}, Body: s.state.EncodeChanges([]*logpb.AuthChange{s.last})}
	if !ask.AcceptsChanges {
		s.whole++
		result.Body = s.state.Encode()
	}
	return store.Result{ReadResult: result}, err
}

func TestCopyTakesOnlyChangesThatFit(t *testing.T) {
	s := &changingStore{state: auth.New(), epoch: 1}
	g := New(Config{}, Deps{Edge: rpc.New(rpc.Config{Directory: &members{}, RequestTimeout: time.Second}), Reader: s})
	expect := func(whole int, roles ...string) {
		t.Helper()
		got, err := g.refresh(t.Context(), store.Floor{})
		if err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(got.RoleNames(), roles) || s.whole != whole {
			t.Fatalf("roles %v after %d whole loads, want %v after %d", got.RoleNames(), s.whole, roles, whole)
		}
	}
	s.addRole(t, "a")
	expect(1, "a")
	s.addRole(t, "b")
	expect(1, "a", "b")

	s.state, s.epoch = auth.New(), 2 // a restore uses the versions again
	for _, name := range []string{"x", "y", "z"} {
		s.addRole(t, name)
	}
	expect(2, "x", "y", "z")
}
