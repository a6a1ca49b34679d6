package bench

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// loginAgeMax limits the reuse of a token, because streams do not report that it has expired.
const loginAgeMax = 10 * time.Second

// sharedLogin lets the clients of one user share a token. etcd's client logs in for each connection and each stream,
// and the server hashes the password every time. Those logins would overload it and dominate the keep-alive workload.
type sharedLogin struct {
	mu      sync.Mutex // held during a login, so that other logins wait for its token
	token   string
	expires time.Time
}

// intercept responds to a login with a recent token. A failed call discards the token, which may be the cause.
func (l *sharedLogin) intercept(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	login, ok := reply.(*etcdserverpb.AuthenticateResponse)
	if !ok {
		err := invoke(ctx, method, req, reply, conn, opts...)
		if err != nil {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.expires = time.Time{}
		}
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Now().Before(l.expires) {
		login.Token = l.token
		return nil
	}
	err := invoke(ctx, method, req, reply, conn, opts...)
	if err == nil {
		l.token = login.Token
		l.expires = time.Now().Add(loginAgeMax)
	}
	return err
}
