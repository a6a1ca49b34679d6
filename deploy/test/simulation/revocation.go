package simulation

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
)

// checkRevocation withdraws the access of users again and again during the faults of the nemeses, while they watch a key at
// every endpoint. Each user first loses its role for one write, which its watchers must not skip. The user is then deleted or
// gets another password, and no watcher may receive a later value.
func (o *operator) checkRevocation() {
	const lasts = 15 * time.Second
	if !o.settings.Auth {
		return
	}
	o.deadline = time.Now().Add(lasts + serviceWithin)
	clients := make(map[*machine]*clientv3.Client)
	for _, m := range o.hosts() {
		clients[m] = o.anonymousClient(m)
	}
	faulty, cancel := context.WithTimeout(context.Background(), lasts)
	defer cancel()
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { o.runNemeses(faulty) })
	for i := 0; faulty.Err() == nil; i++ {
		name := fmt.Sprint("revoked-", i)
		watching := metadata.AppendToOutgoingContext(faulty, rpctypes.TokenFieldNameGRPC, o.addRoot(name))
		for _, m := range o.hosts() {
			running.Go(func() { o.followRevoked(m, clients[m].Watch(watching, name)) })
		}
		time.Sleep(monitorPause)
		o.write(name, "with the role")
		o.until("a revoked role", func(ctx context.Context) error {
			_, err := o.client.UserRevokeRole(ctx, name, "root")
			return ignore(err, rpctypes.ErrRoleNotGranted)
		})
		o.write(name, "without the role")
		o.addRoot(name)
		o.write(name, "with the role again")
		o.until("withdrawn access", func(ctx context.Context) (err error) {
			if i%2 == 0 {
				_, err = o.client.UserDelete(ctx, name)
			} else {
				_, err = o.client.UserChangePassword(ctx, name, "another")
			}
			return ignore(err, rpctypes.ErrUserNotFound)
		})
		o.write(name, secretValue)
	}
}

// secretValue is written after the watchers of a key have lost their access.
const secretValue = "secret"

func (o *operator) write(key, value string) {
	o.until("a write "+value, func(ctx context.Context) error {
		_, err := o.client.Put(ctx, key, value)
		return err
	})
}

// followRevoked fails the run if a watcher skips a version of its key, or receives secretValue.
func (o *operator) followRevoked(m *machine, responses clientv3.WatchChan) {
	var version int64
	for r := range responses {
		for _, event := range r.Events {
			if string(event.Kv.Value) == secretValue {
				o.fail("%s sends revision %d to a user without access", m, event.Kv.ModRevision)
			}
			if version > 0 && event.Kv.Version != version+1 {
				o.fail("%s sends version %d of %s after version %d", m, event.Kv.Version, event.Kv.Key, version)
			}
			version = event.Kv.Version
		}
	}
}

// addRoot adds a user with the role root, and returns a token of that user.
func (o *operator) addRoot(name string) (token string) {
	o.until("a new user", func(ctx context.Context) error {
		_, err := o.client.UserAdd(ctx, name, rootPassword)
		if ignore(err, rpctypes.ErrUserAlreadyExist) == nil {
			_, err = o.client.UserGrantRole(ctx, name, "root")
		}
		if err != nil {
			return err
		}
		resp, err := o.client.Authenticate(ctx, name, rootPassword)
		if err == nil {
			token = resp.Token
		}
		return err
	})
	return token
}

// ignore returns nil in place of the error that a repeated request causes.
func ignore(err, repeated error) error {
	if errors.Is(err, repeated) {
		return nil
	}
	return err
}
