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

// checkRevocation deletes users again and again during the faults of the nemeses, while they watch a key at every endpoint.
// No watcher may receive a value that is written after the deletion of its user.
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
			running.Go(func() {
				for r := range clients[m].Watch(watching, name) {
					if len(r.Events) > 0 {
						o.fail("%s sends revision %d to a deleted user", m, r.Header.Revision)
					}
				}
			})
		}
		time.Sleep(monitorPause)
		o.until("a deleted user", func(ctx context.Context) error {
			_, err := o.client.UserDelete(ctx, name)
			return ignore(err, rpctypes.ErrUserNotFound)
		})
		o.until("a write after the deletion", func(ctx context.Context) error {
			_, err := o.client.Put(ctx, name, "secret")
			return err
		})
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
