package acceptance

import (
	"errors"
	"fmt"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// TestDaemonsProveWhoTheyAre runs what needs every arrow between the daemons with
// mutual TLS and roles.
func TestDaemonsProveWhoTheyAre(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 3, Gateways: 2, Args: []string{"--tls"}}, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		w := s.tg.client.Watch(s.ctx, string(s.k("a")))
		s.want("put", s.put("a", "1"), "+1")
		s.want("get", s.get("a"), "+1 [a=1(+1,+1,v1)] count 1")
		if r := <-w; r.Err() != nil || len(r.Events) != 1 {
			t.Errorf("watched %v, %v", r, r.Err())
		}
		if _, err := tg.client.KeepAliveOnce(s.ctx, clientv3.LeaseID(s.grant(60))); err != nil {
			t.Error(err)
		}
		if _, err := tg.client.UserAdd(s.ctx, "u", "p"); err != nil {
			t.Error(err)
		}
		// A store that finds its disk full says so through the log.
		if err := errors.Join(tg.Kill(s.ctx, "stored-3"), tg.RestartWith("stored-3", fmt.Sprint("--disk-reserve-bytes=", int64(1<<60)))); err != nil {
			t.Fatal(err)
		}
		for s.do(s.put("a", "2")) != errNoSpace {
			if clock.Sleep(s.ctx, 50*time.Millisecond) != nil {
				t.Fatal("the store raises no alarm")
			}
		}
	}, harness.Split)
}
