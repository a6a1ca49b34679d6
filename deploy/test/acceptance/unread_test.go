package acceptance

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quartet-kv/quartet/deploy/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// unreadPatience is the time after which a read counts as delayed.
const unreadPatience = 200 * time.Millisecond

// requestWithoutReading sends up to n copies of req on a new connection and reads none of the responses. It returns once
// the server has queued every response, or has delayed one for unreadPatience.
func requestWithoutReading(s *scene, req *pb.RangeRequest, n int) *grpc.ClientConn {
	s.t.Helper()
	conn, err := grpc.NewClient(s.tg.Endpoints()[0],
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(64<<10))
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { conn.Close() })
	for range n {
		stream, err := conn.NewStream(s.ctx, &grpc.StreamDesc{}, pb.KV_Range_FullMethodName)
		if err != nil {
			s.t.Fatal(err)
		}
		if err := stream.SendMsg(req); err != nil {
			s.t.Fatal(err)
		}
		queued := make(chan struct{})
		go func() { _, _ = stream.Header(); close(queued) }()
		select {
		case <-queued:
		case <-time.After(unreadPatience):
			return conn
		}
	}
	return conn
}

func TestUnreadResponsesDoNotAffectOtherConnections(t *testing.T) {
	const releaseWithin = 10 * time.Second
	t.Setenv("QUARTET_GATEWAYD_UNSENT_BYTES", fmt.Sprint(32<<20))
	onFresh(t, harness.Options{Members: 1}, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		s.must(s.put("large", strings.Repeat("v", 1<<20)))
		get := func(within time.Duration) error {
			ctx, cancel := context.WithTimeout(s.ctx, within)
			defer cancel()
			_, err := s.kv.Range(ctx, s.get("large"))
			return err
		}

		conns := []*grpc.ClientConn{requestWithoutReading(s, s.get("large"), 40)}
		if err := get(releaseWithin); err != nil {
			t.Errorf("get while one other connection has unread responses: %v", err)
		}
		// Several such connections together do reach the limit.
		for get(unreadPatience) == nil {
			if len(conns) == 32 {
				t.Fatal("unread responses are not limited")
			}
			conns = append(conns, requestWithoutReading(s, s.get("large"), 40))
		}
		for _, conn := range conns {
			conn.Close()
		}
		if err := get(releaseWithin); err != nil {
			t.Errorf("get after the other connections have closed: %v", err)
		}
	}, harness.Split)
}

func TestHTTPClientMayPauseWhileReading(t *testing.T) {
	tier.Long.Require(t)
	const keys, valueBytes, pause = 16, 1 << 20, 30 * time.Second
	onFresh(t, harness.Options{Members: 1}, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		s.fillKeys(keys, 8, valueBytes)
		encode := base64.StdEncoding.EncodeToString
		body := fmt.Sprintf(`{"key":%q,"range_end":%q}`, encode(s.k("")), encode(s.end()))
		req, err := http.NewRequestWithContext(s.ctx, http.MethodPost, "http://"+tg.Endpoints()[0]+"/v3/kv/range", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		time.Sleep(pause)
		if n, err := io.Copy(io.Discard, resp.Body); err != nil || n < keys*valueBytes {
			t.Errorf("read %d bytes of the response after the pause: %v", n, err)
		}
	}, harness.Compact, harness.Etcd37)
}
