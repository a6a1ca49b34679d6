package bench

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

func TestTokenIsSharedUntilItIsOldOrACallFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var shared sharedLogin
		logins := 0
		invoke := func(_ context.Context, _ string, _, reply any, _ *grpc.ClientConn, _ ...grpc.CallOption) error {
			login, ok := reply.(*etcdserverpb.AuthenticateResponse)
			if !ok {
				return rpctypes.ErrGRPCInvalidAuthToken
			}
			logins++
			login.Token = strconv.Itoa(logins)
			return nil
		}
		expect := func(token string) {
			t.Helper()
			for range 3 {
				var login etcdserverpb.AuthenticateResponse
				must(t, shared.intercept(t.Context(), "", nil, &login, nil, invoke))
				if login.Token != token {
					t.Fatalf("got token %q, want %q", login.Token, token)
				}
			}
		}
		expect("1")
		time.Sleep(loginAgeMax)
		expect("2")
		_ = shared.intercept(t.Context(), "", nil, &etcdserverpb.PutResponse{}, nil, invoke)
		expect("3")
	})
}
