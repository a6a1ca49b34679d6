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

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// unreadPatience is the time after which a read counts as delayed.
const unreadPatience = 200 * time.Millisecond

// requestWithoutReading sends up to n copies of req on a new connection and reads none of the responses. It returns once
// the server has queued every response, or has delayed one for unreadPatience.
func requestWithoutReading(s *scene, req *pb.RangeRequest, n int) {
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
			return
		}
	}
}

func TestUnreadResponsesDoNotAffectOtherConnections(t *testing.T) {
	t.Parallel()
	const servedWithin = 10 * time.Second
	onFresh(t, harness.Options{Members: 1, Env: []string{"QUARTET_GATEWAYD_UNSENT_BYTES=32MiB"}}, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		s.must(s.put("large", strings.Repeat("v", 1<<20)))
		// Together, these connections ask for far more than the limit.
		for n := 1; n <= 8; n++ {
			requestWithoutReading(s, s.get("large"), 40)
			ctx, cancel := context.WithTimeout(s.ctx, servedWithin)
			defer cancel()
			if _, err := s.kv.Range(ctx, s.get("large")); err != nil {
				t.Fatalf("get beside %d connections with unread responses: %v", n, err)
			}
			if _, err := s.kv.Put(ctx, &pb.PutRequest{Key: s.k("large"), Value: make([]byte, 1<<20), PrevKv: true}); err != nil {
				t.Fatalf("put beside %d connections with unread responses: %v", n, err)
			}
		}
	}, harness.Split)
}

func TestHTTPClientMayPauseWhileReading(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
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
