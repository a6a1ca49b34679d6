package read

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply/applytest"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// rulesWith returns users and roles of revision 5, in which alice has one permission on the prefix b.
func rulesWith(permission authpb.Permission_Type) *auth.State {
	return &auth.State{
		Enabled: true, Revision: 5, Version: 7,
		Users: map[string]*auth.User{"alice": {User: &authpb.User{Name: []byte("alice"), Roles: []string{"shop"}}}},
		Roles: map[string]*authpb.Role{"shop": {KeyPermission: []*authpb.Permission{{PermType: permission, Key: []byte("b"), RangeEnd: []byte("c")}}}},
	}
}

// shopServer serves two keys with the prefix b, which alice may read.
func shopServer(t *testing.T) *Server {
	s := applytest.Load(t, rowstoretest.Memory(t).Open(t))
	s.Keyspace.Filled(0)
	s.OpenSession()
	s.Apply(storetest.Put("b", "v"), storetest.Put("b1", "v"), storetest.Put("c", "v"))
	s.SetAuth(rulesWith(authpb.Permission_READ))
	counter := prometheus.NewCounter(prometheus.CounterOpts{})
	return NewServer(s.State, 1<<30, slog.New(slog.DiscardHandler), Metrics{Reads: counter, Ranges: counter, Txns: counter, Scans: counter})
}

// scanSink calls sent for each chunk.
type scanSink struct {
	grpc.ServerStream
	sent func()
}

func (scanSink) Context() context.Context { return context.Background() }

func (s scanSink) Send(*storepb.ScanChunk) error {
	s.sent()
	return nil
}

func encodeText(t *testing.T, m proto.Message, text string) []byte {
	must(t, prototext.Unmarshal([]byte(text), m))
	body, err := proto.Marshal(m)
	must(t, err)
	return body
}

// expectOnEveryPath evaluates a read inline, by a worker, and in both forms of a scan. It calls prepare before each.
func expectOnEveryPath(t *testing.T, s *Server, r *storepb.ReadRequest, want error, prepare func()) {
	t.Helper()
	prepare()
	results := []*storepb.ReadResult{s.evaluate(t.Context(), r)}
	prepare()
	inline := &storepb.ReadResult{}
	if s.evaluateInline(t.Context(), r, inline) {
		results = append(results, inline)
	}
	for _, got := range results {
		if (want == nil && got.Error != "") || (want != nil && (got.Error != errs.Text(want) || len(got.Body) > 0)) {
			t.Errorf("%v: got %v, want %v", r, got, want)
		}
	}
	scans := []*storepb.ScanRequest{{Read: r}}
	if r.Kind == storepb.ReadRequest_RANGE {
		scans = append(scans, &storepb.ScanRequest{Range: r.Body, User: r.User, AuthRevision: r.AuthRevision})
	}
	for _, scan := range scans {
		prepare()
		sent := false
		err := s.Scan(scan, scanSink{sent: func() { sent = true }})
		if !errors.Is(err, want) || sent != (want == nil) {
			t.Errorf("scan %v: got %v and sent=%t, want %v", scan, err, sent, want)
		}
	}
}

func TestEveryPathOfAReadNeedsThePermission(t *testing.T) {
	s := shopServer(t)
	denied := rpctypes.ErrGRPCPermissionDenied
	for _, c := range []struct {
		user     string
		revision uint64
		keys     string
		want     error
	}{
		{"", 0, `key: "c"`, nil},
		{"alice", 5, `key: "b"`, nil},
		{"alice", 5, `key: "b" range_end: "c"`, nil},
		{"alice", 5, `key: "c"`, denied},
		{"alice", auth.AnyRevision, `key: "b" range_end: "d"`, denied},
		{"alice", 5, `key: "b" range_end: "\0"`, denied},
		{"alice", 4, `key: "b"`, rpctypes.ErrGRPCAuthOldRevision},
		{"bob", 5, `key: "b"`, denied},
		{"", auth.Anonymous.Revision, `key: "b"`, rpctypes.ErrGRPCUserEmpty},
	} {
		check := func(kind storepb.ReadRequest_Kind, m proto.Message, forms ...string) {
			for _, form := range forms {
				r := &storepb.ReadRequest{Kind: kind, Body: encodeText(t, m, fmt.Sprintf(form, c.keys)), User: c.user, AuthRevision: c.revision}
				expectOnEveryPath(t, s, r, c.want, func() {})
			}
		}
		check(storepb.ReadRequest_RANGE, &pb.RangeRequest{}, `%s`, `%s count_only: true`, `%s keys_only: true serializable: true revision: 2`)
		check(storepb.ReadRequest_TXN, &pb.TxnRequest{}, `compare {%s}`, `failure {request_range {%s}}`,
			`success {request_range {key: "b"}} success {request_range {%s}}`)
	}
}

// hook runs a function at the point where the store counts a range.
type hook struct {
	prometheus.Counter
	run func()
}

func (h hook) Inc() { h.run() }

// Such a read may have seen keys that were written after the revocation.
func TestRevocationDuringAReadRefusesIt(t *testing.T) {
	s := shopServer(t)
	denied := rpctypes.ErrGRPCPermissionDenied
	grant := func() { s.state.SetAuth(rulesWith(authpb.Permission_READ)) }
	revoke := func() { s.state.SetAuth(rulesWith(authpb.Permission_WRITE)) }
	list := encodeText(t, &pb.RangeRequest{}, `key: "b" range_end: "c"`)
	sent := 0
	err := s.Scan(&storepb.ScanRequest{Range: list, User: "alice", AuthRevision: 5, ChunkBytes: 1}, scanSink{sent: func() {
		sent++
		revoke()
	}})
	if !errors.Is(err, denied) || sent != 1 {
		t.Errorf("the scan has sent %d chunks; %v", sent, err)
	}
	s.metrics.Ranges = hook{run: revoke}
	for _, body := range [][]byte{list, encodeText(t, &pb.RangeRequest{}, `key: "b"`)} {
		r := &storepb.ReadRequest{Kind: storepb.ReadRequest_RANGE, Body: body, User: "alice", AuthRevision: 5}
		expectOnEveryPath(t, s, r, denied, grant)
		expectOnEveryPath(t, s, r, denied, func() { s.state.SetAuth(auth.New()) })
	}
}

// Enabling auth changes the version, but not the revision.
func TestGatewayGetsTheUsersUnlessItHasTheirVersion(t *testing.T) {
	s := shopServer(t)
	all := s.state.Auth().Encode()
	for has, want := range map[string][]byte{
		`revision: 5 version: 7`: nil, `version: 7`: all, `revision: 5 version: 8`: all, `revision: 5 version: 6 accepts_changes: true`: all,
	} {
		got := s.evaluate(t.Context(), &storepb.ReadRequest{Kind: storepb.ReadRequest_AUTH, Body: encodeText(t, &logpb.AuthState{}, has)})
		if !bytes.Equal(got.Body, want) || (got.At == nil) != (want == nil) || got.Revision != 4 {
			t.Errorf("%s: got %v", has, got)
		}
	}
}

// A gateway checks the permission for a lease with these keys.
func TestLeaseListsAllItsKeys(t *testing.T) {
	s := applytest.Load(t, rowstoretest.Memory(t).Open(t))
	s.OpenSession()
	s.Apply(&logpb.Command{Kind: logpb.Command_LEASE_GRANT, Body: encodeText(t, &pb.LeaseGrantRequest{}, `ID: 1 TTL: 5`)})
	for _, put := range []string{`key: "a" lease: 1`, `key: "b" lease: 1`, `key: "c" lease: 1`, `key: "b"`} {
		s.Apply(&logpb.Command{Kind: logpb.Command_PUT, Body: encodeText(t, &pb.PutRequest{}, put)})
	}
	server := NewServer(s.State, 1<<30, slog.New(slog.DiscardHandler), Metrics{})
	for request, want := range map[string]string{`ID: 1 keys: true`: "ac", `ID: 1`: ""} {
		r := &storepb.ReadRequest{Kind: storepb.ReadRequest_LEASE, Body: encodeText(t, &pb.LeaseTimeToLiveRequest{}, request)}
		var got pb.LeaseTimeToLiveResponse
		must(t, proto.Unmarshal(server.evaluate(t.Context(), r).Body, &got))
		if string(slices.Concat(got.Keys...)) != want || got.GrantedTTL != 5 {
			t.Errorf("%s: got %v", request, &got)
		}
	}
}

func TestGatewayGetsChangesOnlyIfItAcceptsThem(t *testing.T) {
	s := shopServer(t)
	change := &logpb.AuthChange{Request: []byte("change")}
	rules := s.state.Auth()
	s.state.ChangeAuth(rules, change)
	for has, want := range map[string][]byte{
		`version: 6`: rules.Encode(), `version: 6 accepts_changes: true`: rules.EncodeChanges([]*logpb.AuthChange{change}),
	} {
		got := s.evaluate(t.Context(), &storepb.ReadRequest{Kind: storepb.ReadRequest_AUTH, Body: encodeText(t, &logpb.AuthState{}, has)})
		if !bytes.Equal(got.Body, want) {
			t.Errorf("%s: got %v", has, got)
		}
	}
}

func TestOnlyAReportExtendsAToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := shopServer(t)
		exchange := func(text string) *storepb.ReadResult {
			return s.evaluate(t.Context(), &storepb.ReadRequest{Kind: storepb.ReadRequest_TOKENS, Body: encodeText(t, &storepb.TokenExpiries{}, text)})
		}
		exchange(`tokens {id: "a reported token" remaining: 60}`)
		for _, want := range []int64{60, 30, 0} {
			var got storepb.TokenExpiries
			must(t, proto.Unmarshal(exchange(`tokens {id: "an unknown token"} tokens {id: "a reported token"}`).Body, &got))
			if len(got.Tokens) != 2 || got.Tokens[0].Remaining != 0 || got.Tokens[1].Remaining != want {
				t.Errorf("got %v, want %d seconds for the second token only", &got, want)
			}
			time.Sleep(30 * time.Second) // synctest's clock
		}
		if exchange(`tokens {id: "short"}`).Error == "" {
			t.Error("a short ID is accepted")
		}
	})
}
