package console

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// recorder counts transactions, and responds to each with err or with success.
type recorder struct {
	grpc.ClientConnInterface
	err  error
	txns int
}

func (r *recorder) Invoke(_ context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	r.txns++
	resp := reply.(*pb.TxnResponse)
	resp.Succeeded = true
	resp.Responses = []*pb.ResponseOp{{}}
	return r.err
}

var writable = Config{Writes: true, ValueBytesMax: 4, Hosts: []string{"*", "console.example"}}

// send passes one request to a new console, without a network, and returns the status.
func send(config Config, conn *recorder, method, url, origin string, body io.Reader) int {
	r := httptest.NewRequest(method, url, body)
	r.Header.Set("Origin", origin)
	w := httptest.NewRecorder()
	New(config, Deps{Conn: conn}).ServeHTTP(w, r)
	return w.Code
}

func TestWritesNeedTheFlagTheHostAndTheOrigin(t *testing.T) {
	for _, c := range []struct {
		config          Config
		console, origin string
		want            int
	}{
		{Config{}, "http://127.0.0.1:2378", "http://127.0.0.1:2378", http.StatusMethodNotAllowed},
		{writable, "http://127.0.0.1:2378", "http://127.0.0.1:2378", http.StatusOK},
		{writable, "http://localhost:8000", "http://localhost:8000", http.StatusOK},
		{writable, "http://[::1]", "http://[::1]", http.StatusOK},
		{writable, "http://console.example", "http://console.example", http.StatusOK},
		{writable, "http://console.example", "https://console.example", http.StatusOK},
		{writable, "https://other.example", "https://other.example", http.StatusOK},
		{writable, "https://other.example", "http://other.example", http.StatusForbidden},
		{writable, "http://other.example", "http://other.example", http.StatusMisdirectedRequest},
		{writable, "http://localhost.other.example", "http://localhost.other.example", http.StatusMisdirectedRequest},
		{writable, "http://127.0.0.1.other.example", "http://127.0.0.1.other.example", http.StatusMisdirectedRequest},
		{writable, "http://localhost:2378", "http://localhost:8000", http.StatusForbidden},
		{writable, "http://localhost:2378", "http://console.example", http.StatusForbidden},
		{writable, "http://localhost:2378", "null", http.StatusForbidden},
		{writable, "http://localhost:2378", "", http.StatusForbidden},
	} {
		for _, method := range []string{http.MethodPut, http.MethodDelete} {
			conn := &recorder{}
			got := send(c.config, conn, method, c.console+"/api/key?key=k&revision=1", c.origin, nil)
			if got != c.want || (conn.txns == 1) != (c.want == http.StatusOK) {
				t.Errorf("%s at %s from %q: status %d after %d transactions, want %d", method, c.console, c.origin, got, conn.txns, c.want)
			}
		}
	}
}

func TestInvalidWriteChangesNothing(t *testing.T) {
	for query, body := range map[string]io.Reader{
		"key=k":                nil,
		"key=k&revision=-1":    nil,
		"key=k&revision=x":     nil,
		"revision=1":           nil,
		"key=large&revision=1": strings.NewReader("12345"),
		"key=cut&revision=1":   io.MultiReader(strings.NewReader("12"), iotest.ErrReader(io.ErrUnexpectedEOF)),
	} {
		conn := &recorder{}
		got := send(writable, conn, http.MethodPut, "http://localhost/api/key?"+query, "http://localhost", body)
		if got != http.StatusBadRequest || conn.txns > 0 {
			t.Errorf("%s: status %d after %d transactions", query, got, conn.txns)
		}
	}
}

// A server that responds during the upload resets the connection, and the client then misses the error.
func TestOversizedValueIsReadToItsEnd(t *testing.T) {
	body := strings.NewReader("far beyond the limit")
	send(writable, &recorder{}, http.MethodPut, "http://localhost/api/key?key=k&revision=1", "http://localhost", body)
	if body.Len() > 0 {
		t.Errorf("%d bytes are unread", body.Len())
	}
}

// The page signs the user out after 401, and reports an unknown result after 502.
func TestStatusOfAFailedWrite(t *testing.T) {
	for err, want := range map[error]int{
		rpctypes.ErrGRPCRequestTooLarge:        http.StatusBadRequest,
		rpctypes.ErrGRPCNoSpace:                http.StatusBadRequest,
		rpctypes.ErrGRPCNotSupportedForLearner: http.StatusBadRequest,
		rpctypes.ErrGRPCPermissionDenied:       http.StatusForbidden,
		rpctypes.ErrGRPCInvalidAuthToken:       http.StatusUnauthorized,
		rpctypes.ErrGRPCTimeout:                http.StatusBadGateway,
		errors.New("unknown"):                  http.StatusBadGateway,
	} {
		got := send(writable, &recorder{err: err}, http.MethodPut, "http://localhost/api/key?key=k&revision=1", "http://localhost", nil)
		if got != want {
			t.Errorf("%v: status %d, want %d", err, got, want)
		}
	}
}
