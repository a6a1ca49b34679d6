package follow

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestAccessNeedsTheRootRole(t *testing.T) {
	tier.Slow.Require(t)
	onEachKind(t, tier.Etcd, 1, func(t *testing.T, c *cluster) {
		ctx := t.Context()
		// The server must not wait for the future revision.
		prompt, cancel := context.WithTimeout(ctx, defaultLimits.call)
		defer cancel()
		must(t, c.source.CheckAccess(prompt))
		c.ok(c.client.RoleAdd(ctx, "all"))
		c.ok(c.client.RoleGrantPermission(ctx, "all", "\x00", "\x00", clientv3.PermissionType(clientv3.PermReadWrite)))
		for user, role := range map[string]string{"root": "root", "operator": "root", "app": "all"} {
			c.ok(c.client.UserAdd(ctx, user, "secret"))
			c.ok(c.client.UserGrantRole(ctx, user, role))
		}
		c.ok(c.client.AuthEnable(ctx))
		for _, action := range []pb.AlarmRequest_AlarmAction{pb.AlarmRequest_DEACTIVATE, pb.AlarmRequest_ACTIVATE} {
			c.connect("root", "secret")
			alarm := &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_CORRUPT, MemberID: 7}
			c.ok(pb.NewMaintenanceClient(c.client.ActiveConnection()).Alarm(ctx, alarm))
			for user, want := range map[string]error{"operator": nil, "app": rpctypes.ErrPermissionDenied, "": rpctypes.ErrUserEmpty} {
				c.connect(user, "secret")
				if err := c.source.CheckAccess(ctx); !errors.Is(err, want) {
					t.Errorf("user %q after %v: got %v, want %v", user, action, err, want)
				}
			}
		}
	})
}
