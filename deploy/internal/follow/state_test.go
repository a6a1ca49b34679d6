package follow

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestLeases(t *testing.T) {
	tier.Slow.Require(t)
	onEachKind(t, tier.Etcd, 1, func(t *testing.T, c *cluster) {
		known := c.grant(500)
		from, _ := c.snapshot()
		gone, named, idle := c.grant(600), c.grant(700), c.grant(800)
		c.put("gone", "", clientv3.WithLease(gone))
		c.ok(c.client.Revoke(t.Context(), gone))
		c.ok(c.client.Revoke(t.Context(), known))
		last := c.put("named", "", clientv3.WithLease(named))
		f := c.follow(from, int64(known)).reach(last)
		if f.granted[int64(named)] != 700 {
			t.Fatalf("granted: %v", f.granted)
		}
		f.until(func() bool { return f.granted[int64(idle)] == 800 && f.revoked[int64(known)] != 0 })
		c.ok(c.client.Revoke(t.Context(), named))
		f.until(func() bool { return f.revoked[int64(named)] != 0 })
		if f.revoked[int64(named)] != last+1 || len(f.granted) != 2 || len(f.revoked) != 2 {
			t.Fatalf("granted: %v, revoked: %v, last put: %d", f.granted, f.revoked, last)
		}
	})
}

func TestAlarms(t *testing.T) {
	tier.Release.Require(t)
	onEachKind(t, tier.Etcd, 3, func(t *testing.T, c *cluster) {
		ctx := t.Context()
		from, _ := c.snapshot()
		id := c.grant(2)
		last := c.put("a", "", clientv3.WithLease(id))
		members, err := c.client.MemberList(ctx)
		must(t, err)
		for _, alarm := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} {
			request := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: alarm, MemberID: members.Members[0].ID}
			c.ok(pb.NewMaintenanceClient(c.client.ActiveConnection()).Alarm(ctx, request))
		}
		f := c.follow(from).reach(last)
		revision, err := c.source.Revision(ctx)
		must(t, err)
		if revision > last {
			t.Skip("the lease expired before the alarm was raised")
		}
		// A remaining TTL is truncated to seconds, so the first TTL of 0 or less may precede the expiry.
		var zeroSince time.Time
		f.until(func() bool {
			response, err := c.client.TimeToLive(ctx, id)
			must(t, err)
			if response.TTL > 0 {
				zeroSince = time.Now()
			}
			return response.TTL < 0 || !zeroSince.IsZero() && time.Since(zeroSince) > 2*time.Second
		})
		for _, endpoint := range c.Endpoints() {
			ids, err := c.source.Leases(ctx, endpoint)
			must(t, err)
			var leases []Lease
			err = open(t, clientv3.Config{Endpoints: []string{endpoint}}).call(ctx, func(m *member) (err error) {
				leases, err = m.lookUp(ctx, []int64{int64(id), 1})
				return err
			})
			must(t, err)
			if !slices.Equal(ids, []int64{int64(id)}) || !slices.Equal(leases, []Lease{{int64(id), 2}}) {
				t.Errorf("%s has the leases %v with the TTLs %v, want the expired lease %d", endpoint, ids, leases, id)
			}
		}
		if position, _ := c.snapshot(); position.Revision != last || len(f.revoked) > 0 {
			t.Errorf("the snapshot is at revision %d, want %d; revoked: %v", position.Revision, last, f.revoked)
		}
		_, _, err = c.source.AuthVersion(ctx)
		must(t, err)
	})
}

func TestAuth(t *testing.T) {
	tier.Slow.Require(t)
	onEachKind(t, tier.Etcd, 1, func(t *testing.T, c *cluster) {
		ctx := t.Context()
		var previous string
		serials := map[AuthSerial]bool{}
		changed := func(_ any, err error) {
			t.Helper()
			must(t, err)
			version, exact, err := c.source.AuthVersion(ctx)
			must(t, err)
			again, _, err := c.source.AuthVersion(ctx)
			must(t, err)
			if version == previous || again != version || exact != (previous == "" || c.Kind() != harness.Etcd34) {
				t.Fatalf("the version went from %q to %q and %q, exact: %t", previous, version, again, exact)
			}
			previous = version

			_, path := c.snapshot()
			inFile, err := AuthSerialInFile(path)
			must(t, err)
			serial, known, err := c.source.AuthSerial(ctx)
			must(t, err)
			if serials[inFile] || known != exact || known && serial != inFile {
				t.Fatalf("the serial is %d (known: %t), and %d in a snapshot; earlier serials: %v", serial, known, inFile, serials)
			}
			serials[inFile] = true
		}
		anonymous := c.source
		c.connect("root", "secret")
		changed(nil, nil)
		from, _ := c.snapshot()
		f := c.follow(from).reach(from.Revision)
		changed(c.client.UserAdd(ctx, "root", "secret"))
		changed(c.client.UserGrantRole(ctx, "root", "root"))
		changed(c.client.UserAdd(ctx, "app", "secret"))
		changed(c.client.RoleAdd(ctx, "reader"))
		changed(c.client.RoleGrantPermission(ctx, "reader", "\x00", "b", clientv3.PermissionType(clientv3.PermRead)))
		changed(c.client.UserGrantRole(ctx, "app", "reader"))
		changed(c.client.AuthEnable(ctx))

		// A change of the password invalidates the user's tokens.
		c.ok(c.client.UserChangePassword(ctx, "root", "secret"))
		id := c.grant(600)
		if f.reach(c.put("a", "", clientv3.WithLease(id))).granted[int64(id)] != 600 {
			t.Fatalf("granted: %v", f.granted)
		}
		c.ok(c.source.Revision(ctx))
		c.snapshot()

		startFollower(t, anonymous, from).fails(rpctypes.ErrUserEmpty, from.Revision)
		app := open(t, clientv3.Config{Endpoints: c.Endpoints(), Username: "app", Password: "secret"})
		if c.Kind() != harness.Etcd34 { // etcd 3.4.23 checks only the first key of a watch without an end.
			startFollower(t, app, from).fails(rpctypes.ErrPermissionDenied, from.Revision)
		}
		if _, err := app.Snapshot(ctx, "", filepath.Join(t.TempDir(), "denied"), nil); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Fatalf("a snapshot without the root role: %v", err)
		}
		c.ok(c.client.UserChangePassword(ctx, "app", "other"))
		startFollower(t, app, from).fails(rpctypes.ErrAuthFailed, from.Revision)

		changed(c.client.AuthDisable(ctx))
		f.reach(c.put("a", ""))
	})
}
