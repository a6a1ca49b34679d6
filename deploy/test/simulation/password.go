package simulation

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
)

// logInAs gives a user the role root, and returns a token of that user.
func logInAs(ctx context.Context, root *clientv3.Client, user string) (metadata.MD, error) {
	_, err := root.UserAdd(ctx, user, rootPassword)
	if err != nil && !errors.Is(err, rpctypes.ErrUserAlreadyExist) {
		return nil, err
	}
	_, err = root.UserGrantRole(ctx, user, "root")
	if err != nil {
		return nil, err
	}
	resp, err := root.Authenticate(ctx, user, rootPassword)
	if err != nil {
		return nil, err
	}
	return metadata.Pairs(rpctypes.TokenFieldNameGRPC, resp.Token), nil
}

// monitorPasswords changes a password again and again, which also outdates every gateway's copy of the users. It fails if a
// revoked token is good for a write or a linearizable read. It never returns.
func (w *world) monitorPasswords(r *rand.Rand) {
	const user = "monitored"
	var clients []*clientv3.Client
	for _, m := range w.hosts() {
		clients = append(clients, w.anonymousClient(m))
	}
	repeat(callWithin, func(ctx context.Context) {
		before := w.served.Load()
		token, err := logInAs(ctx, w.client, user)
		if err == nil {
			_, err = w.client.UserChangePassword(ctx, user, rootPassword)
		}
		if err != nil {
			return
		}
		op := pick(r, clientv3.OpGet(canary), clientv3.OpPut(user, ""))
		for i, client := range clients {
			go func() {
				ctx, cancel := context.WithTimeout(metadata.NewOutgoingContext(context.Background(), token), callWithin)
				defer cancel()
				_, err := client.Do(ctx, op)
				if err == nil && w.served.Load() == before {
					w.fail("%s accepts a revoked token for a request that needs a quorum", w.hosts()[i])
				}
			}()
		}
	})
}

// checkPasswordChange holds back the members' messages to each gateway in turn, while another gateway changes a password.
// A serializable read with the old token must then fail. The check counts only if the gateway cannot have given up on the
// quorum, because it may then use an outdated copy of the users.
func (o *operator) checkPasswordChange() {
	const user, settlesWithin, cutMax = "checked", 12 * time.Second, 700 * time.Millisecond
	members := o.currentMembers()
	toleratesStaleness := o.settings.Split && o.settings.Staleness > 0
	if !o.settings.Auth || len(members) < 3 || toleratesStaleness {
		return
	}
	for i, m := range members {
		time.Sleep(settlesWithin)
		o.deadline = time.Now().Add(serviceWithin)
		root, client := o.newClient(members[(i+1)%len(members)]), o.anonymousClient(m)
		var token metadata.MD
		read := func(ctx context.Context) error {
			_, err := client.Get(metadata.NewOutgoingContext(ctx, token), canary, clientv3.WithSerializable())
			return err
		}
		o.until("a read with a new token", func(ctx context.Context) (err error) {
			token, err = logInAs(ctx, root, user)
			if err != nil {
				return err
			}
			return read(ctx)
		})
		o.journal.say("%s receives nothing from the other daemons", m.gateway)
		undo := o.network.inject(linkFault{cut: true, matches: func(r route) bool { return r.to == m.gateway.name && r.from != clientHost }})
		ctx, cancel := context.WithTimeout(context.Background(), cutMax)
		_, err := root.UserChangePassword(ctx, user, rootPassword)
		if err == nil && read(ctx) == nil {
			o.fail("%s accepts a revoked token for a serializable read", m)
		}
		cancel()
		undo()
		check(errors.Join(root.Close(), client.Close()))
	}
}
