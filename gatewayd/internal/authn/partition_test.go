package authn

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// partitionedStores are stores that one gateway can lose contact with.
type partitionedStores struct {
	*members
	unreachable atomic.Bool
}

func (p *partitionedStores) Read(ctx context.Context, r *storepb.ReadRequest, floor store.Floor) (store.Result, error) {
	if p.unreachable.Load() {
		<-ctx.Done()
		return store.Result{}, ctx.Err()
	}
	return p.members.Read(ctx, r, floor)
}

// staleGateway returns a gateway that has not learned that another gateway enabled auth.
func staleGateway(t *testing.T) (*Guard, *partitionedStores) {
	t.Helper()
	m := newMembers(false)
	stores := &partitionedStores{members: m}
	g := m.gatewayAt(t, m, stores)
	if err := readAnonymously(t, g); err != nil {
		t.Fatal(err)
	}
	<-g.first
	if _, err := m.gateway(t).AuthEnable(t.Context(), &pb.AuthEnableRequest{}); err != nil {
		t.Fatal(err)
	}
	return g, stores
}

// readAnonymously makes the checks that the KV service makes for a serializable range.
func readAnonymously(t *testing.T, g *Guard) error {
	ctx, users, err := g.IdentifyCaller(t.Context(), true)
	if err != nil {
		return err
	}
	return users.Read(auth.CallerOf(ctx, auth.Anonymous), []byte("a"), nil)
}

func TestAnonymousSerializableReadsEndWhenAuthIsEnabled(t *testing.T) {
	for name, c := range map[string]struct {
		noQuorum, noStore bool
		want              error
	}{
		"no change feed":      {want: rpctypes.ErrGRPCUserEmpty},
		"no quorum":           {noQuorum: true, want: rpctypes.ErrGRPCUserEmpty},
		"no quorum, no store": {noQuorum: true, noStore: true, want: rpctypes.ErrGRPCTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			g, stores := staleGateway(t)
			stores.cutOff.Store(c.noQuorum)
			stores.unreachable.Store(c.noStore)
			for range 3 {
				if err := readAnonymously(t, g); !errors.Is(err, c.want) {
					t.Errorf("%s: got %v, want %v", name, err, c.want)
				}
			}
		})
	}
}

// The change feed delivers new events to a gateway that reaches no store.
func TestWatchIsRefusedWhileAnAnnouncedAuthChangeCannotBeLoaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, stores := staleGateway(t)
		stores.cutOff.Store(true)
		stores.unreachable.Store(true)
		g.Heard(stores.now.Load().Version, logid.ID{})
		if err := g.Watch(t.Context(), []byte("a"), nil); !errors.Is(err, rpctypes.ErrGRPCTimeout) {
			t.Error(err)
		}
	})
}

func TestSerializableReadsWithoutAuthNeedNoQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMembers(false)
		g := m.gateway(t)
		<-g.first
		time.Sleep(2 * termOff) // synctest's clock: the confirmation has expired
		m.cutOff.Store(true)
		for range 20 {
			began := time.Now()
			if err := readAnonymously(t, g); err != nil || time.Since(began) > briefPatience {
				t.Fatalf("after %v: %v", time.Since(began), err)
			}
		}
	})
}

// positionedStores state one position with every response.
type positionedStores struct {
	*members
	at logid.ID
}

func (p positionedStores) Read(ctx context.Context, r *storepb.ReadRequest, floor store.Floor) (store.Result, error) {
	result, err := p.members.Read(ctx, r, floor)
	if err == nil {
		result.At = p.at.Proto()
	}
	return result, err
}

// The store may have entries that the cluster has abandoned, and the gateway must then end.
func TestCopyOfUsersDependsOnTheStoresPosition(t *testing.T) {
	m := newMembers(true)
	stores := positionedStores{m, logid.ID{Epoch: 1, Index: 9, Term: 4, Leadership: 44}}
	var dependency logid.ID
	g := New(Config{}, Deps{Edge: rpc.New(rpc.Config{Directory: m}), Reader: stores, DependOn: func(at logid.ID) { dependency = at }})
	_, err := g.refresh(t.Context(), store.Floor{})
	if err != nil || dependency != stores.at {
		t.Errorf("the copy depends on %v; %v", dependency, err)
	}
}

// Only a store that has reached the position of the announcement has the change.
func TestAnnouncedVersionIsFetchedFromAStoreThatHasIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, stores := staleGateway(t)
		version := stores.now.Load().Version
		g.Heard(version+1, logid.ID{}) // is replaced
		g.Heard(version, logid.ID{Index: 1})
		synctest.Wait()
		if !g.Rules().Enabled || len(g.RulesChanged()) == 0 {
			t.Errorf("enabled is %t, with %d signals", g.Rules().Enabled, len(g.RulesChanged()))
		}
	})
}
