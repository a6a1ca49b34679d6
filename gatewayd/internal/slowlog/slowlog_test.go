package slowlog

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/request"
)

func newLog() (*Log, *strings.Builder) {
	out := new(strings.Builder)
	return New(Thresholds{Apply: 100 * time.Millisecond, Unary: 300 * time.Millisecond}, slog.New(slog.NewTextHandler(out, nil)), nil), out
}

// spend returns the Record of a put that has spent ms in a phase. It needs the fake clock of synctest.
func spend(t *testing.T, method string, phase request.Phase, ms time.Duration) *request.Record {
	_, r := request.Begin(t.Context(), method, "10.0.0.1:7")
	r.Request = &pb.PutRequest{Key: []byte("k\n" + strings.Repeat("k", 1<<20)), Value: []byte("secret")}
	time.Sleep(ms * time.Millisecond)
	r.Lap(phase)
	return r
}

func TestThresholds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			method string
			phase  request.Phase
			ms     time.Duration
			want   string
		}{
			{pb.KV_Put_FullMethodName, request.Commit, 100, ""},
			{pb.KV_Put_FullMethodName, request.Commit, 101, `"apply request took too long" took=101ms expected-duration=100ms`},
			{pb.KV_Put_FullMethodName, request.Queue, 300, ""},
			{pb.KV_Put_FullMethodName, request.Queue, 301, "queue=301ms"},
			{pb.Auth_Authenticate_FullMethodName, request.Serve, 200, ""},
			{pb.Auth_Authenticate_FullMethodName, request.Serve, 400, "request stats"},
			{"/v3lockpb.Lock/Lock", request.Serve, 5000, ""},
		} {
			l, out := newLog()
			l.Observe(spend(t, c.method, c.phase, c.ms))
			got := out.String()
			if (got == "") != (c.want == "") || !strings.Contains(got, c.want) ||
				len(got) > 1000 || strings.Count(got, "\n") > 1 || strings.Contains(got, "secret") {
				t.Errorf("%+v: logged %.1000s", c, got)
			}
		}
	})
}

func TestAFloodIsCountedInsteadOfLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, out := newLog()
		r := spend(t, pb.KV_Put_FullMethodName, request.Commit, 200)
		for range recordsBurst + 500 {
			l.Observe(r)
		}
		time.Sleep(time.Second)
		l.Observe(r)
		if got := out.String(); strings.Count(got, "\n") != recordsBurst+1 || !strings.HasSuffix(got, "suppressed=500\n") {
			t.Errorf("logged %.9000s", got)
		}
	})
}
