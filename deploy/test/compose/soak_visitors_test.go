package compose

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	random "math/rand/v2"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	keysPerVisit  = 64
	valueBytesMax = 16 << 10
	keyPause      = 10 * time.Millisecond
	// visitEvery is longer than a visit, so the load does not depend on the machine's speed.
	visitEvery  = 10 * time.Second
	visitWithin = time.Minute
	visitTTL    = 10 // seconds
	// visitsKept is the number of visits whose user, role and keys exist at a time.
	visitsKept = 10
)

// visitors are clients that come and go. Each has its own user, role, connection, lease, watchers and key names.
type visitors struct {
	*soaked
	stop    func()
	visits  int
	removed int
	failed  []error
}

// startVisitors runs one visit after another. The results may be read after stop.
func (s *soaked) startVisitors() *visitors {
	ctx, cancel := context.WithCancel(s.ctx)
	done := make(chan struct{})
	v := &visitors{soaked: s, stop: func() {
		cancel()
		<-done
	}}
	go func() {
		defer close(done)
		for ; ctx.Err() == nil; v.visits++ {
			next := time.Now().Add(visitEvery)
			err := v.visit(visitorName(v.visits))
			err = errors.Join(err, v.removeOld())
			if err != nil {
				v.failed = append(v.failed, err)
			}
			_ = clock.Sleep(ctx, time.Until(next))
		}
	}()
	return v
}

func visitorName(number int) string { return fmt.Sprint("visitor", number) }

// check allows for visits that a restart has interrupted.
func (v *visitors) check(t *testing.T) {
	t.Logf("%d visits, of which %d failed:\n%v", v.visits, len(v.failed), errors.Join(v.failed...))
	if 10*len(v.failed) >= v.visits {
		t.Error("a tenth of the visits failed")
	}
}

// visit leaves without closing its watchers or revoking its lease, to which every second key is attached.
func (v *visitors) visit(name string) error {
	ctx, cancel := context.WithTimeout(v.ctx, visitWithin)
	defer cancel()
	prefix := name + "/"
	_, roleErr := v.root.RoleAdd(ctx, name)
	_, permitErr := v.root.RoleGrantPermission(ctx, name, prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermReadWrite))
	_, userErr := v.root.UserAdd(ctx, name, name)
	_, grantErr := v.root.UserGrantRole(ctx, name, name)
	err := errors.Join(roleErr, permitErr, userErr, grantErr)
	if err != nil {
		return fmt.Errorf("adding %s: %w", name, err)
	}
	cl, err := v.login(ctx, name, name)
	if err != nil {
		return fmt.Errorf("login of %s: %w", name, err)
	}
	defer cl.Close()
	lease, err := cl.Grant(ctx, visitTTL)
	if err == nil {
		_, err = cl.KeepAlive(ctx, lease.ID)
	}
	for i := 0; i < keysPerVisit && err == nil; i++ {
		err = useKey(ctx, cl, prefix+rand.Text(), lease.ID*clientv3.LeaseID(i%2))
	}
	// The second read of a range loads it into a gateway's cache.
	for i := 0; i < 3 && err == nil; i++ {
		_, err = cl.Get(ctx, prefix, clientv3.WithPrefix())
	}
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// useKey writes a new key, reads it, and waits for its event. It cancels the watcher of a key without a lease.
func useKey(ctx context.Context, cl *clientv3.Client, key string, lease clientv3.LeaseID) error {
	value := make([]byte, 1+random.N(valueBytesMax))
	rand.Read(value)
	put, err := cl.Put(ctx, key, string(value), clientv3.WithLease(lease))
	if err != nil {
		return err
	}
	if lease == clientv3.NoLease {
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
	}
	watched := <-cl.Watch(ctx, key, clientv3.WithRev(put.Header.Revision))
	if len(watched.Events) == 0 {
		return fmt.Errorf("the watcher of %s ended: %w", key, errors.Join(watched.Err(), ctx.Err()))
	}
	_, err = cl.Get(ctx, key)
	if err != nil {
		return err
	}
	return clock.Sleep(ctx, keyPause)
}

// removeOld removes all but the newest visits. After an error, the next call continues.
func (v *visitors) removeOld() error {
	for ; v.removed <= v.visits-visitsKept; v.removed++ {
		err := v.remove(visitorName(v.removed))
		if err != nil {
			return err
		}
	}
	return nil
}

// remove deletes what is left of a visit.
func (v *visitors) remove(name string) error {
	ctx, cancel := context.WithTimeout(v.ctx, visitWithin)
	defer cancel()
	_, keysErr := v.root.Delete(ctx, name+"/", clientv3.WithPrefix())
	_, userErr := v.root.UserDelete(ctx, name)
	if errors.Is(userErr, rpctypes.ErrUserNotFound) {
		userErr = nil
	}
	_, roleErr := v.root.RoleDelete(ctx, name)
	if errors.Is(roleErr, rpctypes.ErrRoleNotFound) {
		roleErr = nil
	}
	return errors.Join(keysErr, userErr, roleErr)
}
