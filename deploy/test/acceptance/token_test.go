package acceptance

import (
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

func TestTokenInUseDoesNotExpire(t *testing.T) {
	t.Parallel() // it mostly waits
	const (
		ttl     = 4 * time.Second
		invalid = "Unauthenticated: etcdserver: invalid auth token"
	)
	opts := harness.Options{Members: 2, Args: []string{fmt.Sprint("--auth-token-ttl=", ttl.Seconds()), "--bcrypt-cost=4"}}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		u.enable()
		idle, busy := u.as("root"), u.as("root")
		kv, get := pb.NewKVClient(tg.conn), &pb.RangeRequest{Key: []byte("a")}
		// Expiry has a resolution of a second, and polling the idle token would extend it.
		for end := time.Now().Add(ttl + 2*time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
			u.must(kv.Range(busy, get))
		}
		if tg.Kind().Quartet() { // etcd extends a token only on the member that it is used at
			conn, err := dial(tg.Endpoints()[1])
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if _, err := pb.NewKVClient(conn).Range(busy, get); err != nil {
				t.Errorf("at another endpoint: %v", err)
			}
		}
		if _, err := kv.Range(idle, get); outcome(err) != invalid {
			t.Errorf("the idle token: %s", outcome(err))
		}
		u.must(u.auth.UserChangePassword(busy, &pb.AuthUserChangePasswordRequest{Name: "root", Password: "new"}))
		if _, err := kv.Range(busy, get); outcome(err) != invalid {
			t.Errorf("after a password change: %s", outcome(err))
		}
	}, harness.Compact, harness.Etcd34, harness.Etcd37)
}
