package authn

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/services/lib/auth"
)

// write authenticates a caller as the KV service does for a write, and checks the caller as a store does.
func (m *members) write(ctx context.Context, g *Guard) error {
	apply := func(ctx context.Context) error {
		return m.now.Load().Write(auth.CallerOf(ctx, auth.Anonymous), []byte("a"), nil)
	}
	named, err := g.PresumeCaller(ctx)
	if err == nil {
		err = apply(named)
	}
	if !errors.Is(err, rpctypes.ErrGRPCAuthOldRevision) {
		return err
	}
	named, err = g.ConfirmCaller(ctx)
	if err != nil {
		return err
	}
	return apply(named)
}

func TestWritesNeedNoRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMembers(true)
		g := m.gateway(t)
		<-g.first
		for range 10 {
			time.Sleep(time.Second) // synctest's clock: the term is over
			err := m.write(m.alice(t), g)
			if err != nil {
				t.Fatal(err)
			}
		}
		if n := m.asked.Load(); n != 1 {
			t.Errorf("%d rounds after the first one", n-1)
		}
	})
}

// The changes bypass the gateways, so no term protects the write.
func TestWriteObeysTheUsersAtItsPositionInTheLog(t *testing.T) {
	type change = pb.InternalRaftRequest
	disable, enable := &change{AuthDisable: &pb.AuthDisableRequest{}}, &change{AuthEnable: &pb.AuthEnableRequest{}}
	password := &change{AuthUserChangePassword: &pb.AuthUserChangePasswordRequest{Name: "alice"}}
	revoke := &change{AuthUserRevokeRole: &pb.AuthUserRevokeRoleRequest{Name: "alice", Role: auth.Root}}
	for name, c := range map[string]struct {
		changes []*change
		want    error
	}{
		"another role": {[]*change{{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "shop"}}}, nil},
		"no auth":      {[]*change{password, disable}, nil},
		"new password": {[]*change{password}, rpctypes.ErrGRPCInvalidAuthToken},
		"deleted user": {[]*change{{AuthUserDelete: &pb.AuthUserDeleteRequest{Name: "alice"}}}, rpctypes.ErrGRPCInvalidAuthToken},
		"new secret":   {[]*change{disable, enable}, rpctypes.ErrGRPCInvalidAuthToken},
		"revoked role": {[]*change{revoke}, rpctypes.ErrGRPCPermissionDenied},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newMembers(true)
			g := m.gateway(t)
			<-g.first
			for _, r := range c.changes {
				changed, err := m.now.Load().Change(r, []byte("another secret"))
				if err != nil {
					t.Fatal(err)
				}
				m.now.Store(changed.State)
			}
			err := m.write(m.alice(t), g)
			if !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
		})
	}
}

func TestTokenThatIsNewerThanTheCopyWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMembers(true)
		g := m.gateway(t)
		<-g.first
		renewed := newMembers(true)
		renewed.first.Version, renewed.first.Secret = 2, []byte("another secret")
		m.now.Store(renewed.first)
		err := m.write(renewed.alice(t), g)
		if err != nil {
			t.Error(err)
		}
	})
}
