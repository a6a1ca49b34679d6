package authn

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// members are a cluster without a bus, whose store knows of no change unless a floor makes it wait,
// or it is cut off: then it has caught up.
type members struct {
	first     *auth.State
	roundTrip time.Duration
	now       atomic.Pointer[auth.State]
	cutOff    atomic.Bool
	asked     atomic.Int64
	terms     registry
	clients   atomic.Int64
}

func (*members) View() cluster.View {
	return cluster.View{Epoch: 1, Leader: 1, Members: []cluster.Member{{Member: &consensuspb.Member{Id: 1}, Reachable: true}}}
}

func (*members) Changed() <-chan struct{} { return nil }

func (m *members) Wait(ctx context.Context) (logid.ID, logid.Term, error) {
	if m.asked.Add(1); m.cutOff.Load() {
		<-ctx.Done()
	}
	return logid.ID{Index: 1}, 1, clock.Sleep(ctx, m.roundTrip)
}

func (m *members) Read(_ context.Context, _ *storepb.ReadRequest, floor store.Floor) (store.Result, error) {
	s := m.first
	if floor.Index > 0 || m.cutOff.Load() {
		s = m.now.Load()
	}
	return store.Result{ReadResult: &storepb.ReadResult{Body: s.Encode()}}, nil
}

func (m *members) Propose(_ context.Context, _ logpb.Command_Kind, body []byte) (*storepb.Outcome, error) {
	var change logpb.AuthChange
	var r pb.InternalRaftRequest
	if err := errors.Join(proto.Unmarshal(body, &change), proto.Unmarshal(change.Request, &r)); err != nil {
		return nil, err
	}
	changed, err := m.now.Load().Change(&r, change.Secret)
	if err == nil {
		m.now.Store(changed.State)
	}
	return &storepb.Outcome{}, err
}

// newMembers have two admins, root and alice.
func newMembers(enabled bool) *members {
	m := &members{first: auth.New(), roundTrip: time.Millisecond}
	m.first.Enabled, m.first.Secret = enabled, []byte("secret")
	for _, name := range []string{auth.Root, "alice"} {
		m.first.Users[name] = &auth.User{User: &authpb.User{Name: []byte(name), Roles: []string{auth.Root}}}
	}
	m.now.Store(m.first)
	return m
}

func (m *members) gateway(t *testing.T) *Guard { return m.gatewayAt(t, m, m) }

// gatewayAt returns a running gateway that has its own way to the leader and to the stores.
func (m *members) gatewayAt(t *testing.T, index rpc.ReadIndexer, stores rpc.Reader) *Guard {
	t.Helper()
	edge := rpc.New(rpc.Config{Directory: m, RequestTimeout: 7 * time.Second})
	g := New(Config{}, Deps{Edge: edge, Session: m, Index: index, Reader: stores, Terms: m.terms.join(), Clients: m.clients.Load})
	go g.Run(t.Context())
	go g.RunRounds(t.Context())
	<-g.Loaded()
	return g
}

func (m *members) alice(t *testing.T) context.Context {
	token := sign(m.first.Secret, m.first.Users["alice"], time.Now().Add(time.Hour), 0)
	return metadata.NewIncomingContext(t.Context(), metadata.Pairs(rpctypes.TokenFieldNameGRPC, token))
}

func admitted(method string) func(*Guard, context.Context) error {
	return func(g *Guard, ctx context.Context) error {
		_, err := g.CheckCaller(ctx, method)
		return err
	}
}

func TestAcknowledgedChangeHoldsAtAnotherGateway(t *testing.T) {
	watch := func(g *Guard, ctx context.Context) error { return g.Watch(ctx, []byte("a"), nil) }
	renew := func(g *Guard, ctx context.Context) error { return g.Lease(ctx, 7, true) }
	enable := &pb.InternalRaftRequest{AuthEnable: &pb.AuthEnableRequest{}}
	password := &pb.InternalRaftRequest{AuthUserChangePassword: &pb.AuthUserChangePasswordRequest{Name: "alice", HashedPassword: "bmV3"}}
	revoke := &pb.InternalRaftRequest{AuthUserRevokeRole: &pb.AuthUserRevokeRoleRequest{Name: "alice", Role: auth.Root}}
	for name, c := range map[string]struct {
		change *pb.InternalRaftRequest
		call   func(*Guard, context.Context) error
		want   error
	}{
		"watch once auth is on":           {enable, watch, rpctypes.ErrGRPCInvalidAuthToken},
		"snapshot once auth is on":        {enable, admitted(pb.Maintenance_Snapshot_FullMethodName), rpctypes.ErrGRPCInvalidAuthToken},
		"grant with an old password":      {password, admitted(pb.Lease_LeaseGrant_FullMethodName), rpctypes.ErrGRPCInvalidAuthToken},
		"keep-alive with an old password": {password, renew, rpctypes.ErrGRPCInvalidAuthToken},
		"watch without the role":          {revoke, watch, rpctypes.ErrGRPCPermissionDenied},
		"member add without the role":     {revoke, (*Guard).Admin, rpctypes.ErrGRPCPermissionDenied},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newMembers(c.change != enable)
			here, there := m.gateway(t), m.gateway(t)
			if err := c.call(there, m.alice(t)); err != nil {
				t.Fatalf("%s, before: %v", name, err)
			}
			if _, err := here.change(t.Context(), c.change); err != nil {
				t.Fatal(err)
			}
			if err := c.call(there, m.alice(t)); !errors.Is(err, c.want) {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

// TestGatewayThatStartsTrustsNoStoreAtOnce: that of a member which starts is behind.
func TestGatewayThatStartsTrustsNoStoreAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMembers(false)
		m.now.Store(newMembers(true).first)
		m.roundTrip = roundMax * 3 / 4
		if err := m.gateway(t).Watch(t.Context(), []byte("a"), nil); !errors.Is(err, rpctypes.ErrGRPCUserEmpty) {
			t.Error(err)
		}
	})
}

func TestGatewayThatStartsWithoutQuorumAdmitsAfterAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, began := newMembers(false), time.Now()
		m.cutOff.Store(true)
		if err := m.gateway(t).Watch(t.Context(), []byte("a"), nil); err != nil || time.Since(began) != firstPatience {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

func TestSteadyCallsWaitForNoRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMembers(true)
		g := m.gateway(t)
		for n := range 1000 {
			began := time.Now()
			if !g.confirm(t.Context(), roundMax) || n > 0 && time.Since(began) > 0 {
				t.Fatalf("call %d waited %v", n, time.Since(began))
			}
			time.Sleep(time.Millisecond) // synctest's clock
		}
		time.Sleep(time.Hour) // synctest's clock
		if n := m.asked.Load(); n > int64(2*time.Second/termOn)+1 {
			t.Errorf("%d rounds for a second of calls", n)
		}
	})
}

func TestWithoutQuorumReadsWaitOnceAndWritesAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMembers(true)
		g := m.gateway(t)
		<-g.first
		time.Sleep(2 * termOn) // synctest's clock: that round's term is over
		m.cutOff.Store(true)
		began := time.Now()
		for range 100 {
			if _, _, err := g.IdentifyCaller(m.alice(t), true); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		if took := time.Since(began); took != roundMax {
			t.Errorf("100 serializable reads waited %v", took)
		}
		if _, _, err := g.IdentifyCaller(m.alice(t), false); !errors.Is(err, rpctypes.ErrGRPCTimeout) {
			t.Errorf("a write: %v", err)
		}
		m.cutOff.Store(false)
		time.Sleep(2 * roundMax) // synctest's clock
		if !g.confirm(t.Context(), roundMax) {
			t.Error("not confirmed, though members are back")
		}
	})
}

func TestWithoutQuorumAStoreDecides(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMembers(true)
		here, there := m.gateway(t), m.gateway(t)
		if _, err := here.UserRevokeRole(t.Context(), &pb.AuthUserRevokeRoleRequest{Name: "alice", Role: auth.Root}); err != nil {
			t.Fatal(err)
		}
		m.cutOff.Store(true)
		if err := there.Watch(m.alice(t), []byte("a"), nil); !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
			t.Error(err)
		}
	})
}

func TestKeepAlivesShareASlowRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMembers(true)
		m.roundTrip = 2 * termOn
		g := m.gateway(t)
		<-g.first
		time.Sleep(2 * termOn) // synctest's clock: that round's term is over
		began := time.Now()
		for range 100 {
			if err := g.Lease(m.alice(t), 7, true); err != nil || time.Since(began) != m.roundTrip {
				t.Fatalf("after %v: %v", time.Since(began), err)
			}
		}
	})
}

func TestPassOutlastsTheTokenButNotThePassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMembers(true)
		g, grant := m.gateway(t), admitted(pb.Lease_LeaseGrant_FullMethodName)
		md, err := g.Pass(m.alice(t))
		inner := metadata.NewIncomingContext(t.Context(), md)
		time.Sleep(2 * time.Hour) // synctest's clock
		if err = errors.Join(err, grant(g, inner)); err != nil {
			t.Fatal(err)
		}
		_, err = g.UserChangePassword(t.Context(), &pb.AuthUserChangePasswordRequest{Name: "alice", HashedPassword: "bmV3"})
		if err != nil || !errors.Is(grant(g, inner), rpctypes.ErrGRPCInvalidAuthToken) {
			t.Errorf("it holds with another password: %v", err)
		}
	})
}

func TestPassOutlastsAJWT(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMembers(true)
		g := m.gateway(t)
		private, _ := keyPair(t)
		g.JWT, _ = ParseTokens("jwt,sign-method=ES256," + private)
		token, signing := g.JWT.sign("alice", m.first.Revision, false)
		md, err := g.Pass(metadata.NewIncomingContext(t.Context(), metadata.Pairs(rpctypes.TokenFieldNameGRPC, token)))
		time.Sleep(time.Hour) // synctest's clock
		if err = errors.Join(signing, err, admitted(pb.Lease_LeaseGrant_FullMethodName)(g, metadata.NewIncomingContext(t.Context(), md))); err != nil {
			t.Error(err)
		}
	})
}
