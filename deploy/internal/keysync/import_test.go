package keysync

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/embedded"
	"github.com/quartet-kv/quartet/services/lib/keyfile"
)

// fixture is a cluster with an ordinary client, and one whose transactions a test can disturb.
type fixture struct {
	*testing.T
	other, client *clientv3.Client
	// onWrite, if set, runs in place of each transaction that is guarded by a revision.
	onWrite func(send func() error) error
	// request is the transaction for which onWrite runs.
	request  *pb.TxnRequest
	warnings strings.Builder
}

func newFixture(t *testing.T) *fixture {
	t.Parallel()
	cluster := embedded.ForTest(t, 1)
	f := &fixture{T: t, other: cluster.Client()}
	intercept := func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		send := func() error { return invoke(ctx, method, req, reply, conn, opts...) }
		if txn, _ := req.(*pb.TxnRequest); f.onWrite != nil && len(txn.GetCompare()) > 0 && txn.Compare[0].Target == pb.Compare_MOD {
			f.request = txn
			return f.onWrite(send)
		}
		return send()
	}
	var err error
	f.client, err = clientv3.New(clientv3.Config{
		Endpoints: cluster.Endpoints(), Logger: zap.NewNop(), MaxCallRecvMsgSize: 4 << 20, DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(intercept)},
	})
	f.must(err)
	t.Cleanup(func() { _ = f.client.Close() })
	return f
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// put returns the revision of the put.
func (f *fixture) put(key, value string, opts ...clientv3.OpOption) int64 {
	resp, err := f.other.Put(f.Context(), key, value, opts...)
	f.must(err)
	return resp.Header.Revision
}

func (f *fixture) putLeased(key string) {
	lease, err := f.other.Grant(f.Context(), 3600)
	f.must(err)
	f.put(key, "leased", clientv3.WithLease(lease.ID))
}

func (f *fixture) all() *clientv3.GetResponse {
	resp, err := f.other.Get(f.Context(), "", clientv3.WithPrefix())
	f.must(err)
	return resp
}

func (f *fixture) load(entries []keyfile.Entry, prune string) (Counts, error) {
	m := Import{Client: f.client, Progress: func(string, int64, int64) {}, Warnings: &f.warnings}
	err := m.Plan(f.Context(), entries, strings.Fields(prune))
	if err == nil {
		err = m.Apply(f.Context())
	}
	return m.Report(io.Discard, false), err
}

// undo returns the prefix /a/ to a state that has the entries. Its output goes to f.warnings.
func (f *fixture) undo(entries []keyfile.Entry) error {
	state := func(each func(*mvccpb.KeyValue) error) error {
		for _, e := range entries {
			err := each(&mvccpb.KeyValue{Key: []byte(e.Key), Value: []byte(e.Value)})
			if err != nil {
				return err
			}
		}
		return nil
	}
	u, err := BeginUndo(f.Context(), f.client, "/a/", &f.warnings)
	f.must(err)
	defer u.Close()
	_, err = u.Plan(f.Context(), state, f.TempDir())
	f.must(err)
	return u.Apply(f.Context(), state)
}

// loseResponse applies the next write, calls between, and reports a timeout. The second attempt fails with second,
// unless that is nil.
func (f *fixture) loseResponse(between func(), second error) {
	f.onWrite = func(send func() error) error {
		f.must(send())
		between()
		f.onWrite = func(send func() error) error {
			f.onWrite = nil
			if second != nil {
				return second
			}
			return send()
		}
		return rpctypes.ErrGRPCTimeout
	}
}

// expect imports the entries, and checks the counts and the number of revisions that the import adds.
func (f *fixture) expect(entries []keyfile.Entry, prune string, want Counts, revisions int64) {
	f.Helper()
	before := f.all().Header.Revision
	got, err := f.load(entries, prune)
	if added := f.all().Header.Revision - before; err != nil || got != want || added != revisions {
		f.Fatalf("got %+v in %d revisions, want %+v in %d: %v", got, added, want, revisions, err)
	}
}

func numbered(keys, valueBytes int) (entries []keyfile.Entry) {
	for i := range keys {
		entries = append(entries, keyfile.Entry{Key: fmt.Sprintf("/a/%04d", i), Value: strings.Repeat("v", valueBytes)})
	}
	return entries
}

func TestImportThatFitsIsOneTransaction(t *testing.T) {
	f := newFixture(t)
	entries := numbered(batchOpsMax, 11<<10)
	f.put(entries[0].Key, "old")
	f.put(entries[1].Key, entries[1].Value)
	f.put("/a/surplus", "")
	f.put("/b", "")
	f.expect(entries, "/a/", Counts{Create: batchOpsMax - 2, Update: 1, Delete: 1, Equal: 1}, 1)
	f.expect(entries, "/a/", Counts{Equal: batchOpsMax}, 0)
	if got := f.all().Count; got != batchOpsMax+1 {
		t.Errorf("the cluster has %d keys", got)
	}
	f.expect(numbered(2*batchOpsMax, 11<<10), "", Counts{Create: batchOpsMax, Equal: batchOpsMax}, 1) // no room for a witness
}

func TestImportLeavesLeasedKeys(t *testing.T) {
	f := newFixture(t)
	entries := numbered(3, 1)
	f.putLeased(entries[0].Key)
	f.putLeased("/a/lock")
	f.put("/a/late", "")
	f.onWrite = func(send func() error) error {
		f.onWrite = nil
		f.putLeased(entries[1].Key)
		f.putLeased("/a/late")
		return send()
	}
	f.expect(entries, "/a/", Counts{Create: 1, Skip: 4}, 3)
	leased := 0
	for _, kv := range f.all().Kvs {
		if kv.Lease != 0 && string(kv.Value) == "leased" {
			leased++
		}
	}
	if leased != 4 {
		t.Errorf("%d keys have kept their leases", leased)
	}
}

// A lock under the pruned prefix is taken and released during the import, and a second conflict follows.
func TestImportDoesNotRecreateASkippedKey(t *testing.T) {
	f := newFixture(t)
	entries := numbered(2, 1)
	f.put("/a/lock", "")
	f.onWrite = func(send func() error) error {
		f.putLeased("/a/lock")
		f.onWrite = func(send func() error) error {
			f.onWrite = nil
			_, err := f.other.Delete(t.Context(), "/a/lock")
			f.must(err)
			f.putLeased(entries[0].Key)
			return send()
		}
		return send()
	}
	f.expect(entries, "/a/", Counts{Create: 1, Skip: 2}, 4)
}

func TestFailedImportIsFinishedByTheNext(t *testing.T) {
	f := newFixture(t)
	entries := numbered(3*batchOpsMax, 1)
	f.put("/a/", "surplus")
	results := []error{rpctypes.ErrGRPCTimeout, nil, rpctypes.ErrGRPCNoSpace}
	f.onWrite = func(send func() error) error {
		result := results[0]
		results = results[1:]
		if len(results) > 0 { // the first response is lost
			f.must(send())
		}
		return result
	}
	_, err := f.load(entries, "/a/")
	if !errors.Is(err, rpctypes.ErrNoSpace) || !strings.Contains(err.Error(), "confirmed 127 of 385 changes") {
		t.Fatalf("got %v", err)
	}
	f.onWrite = nil
	f.expect(entries, "/a/", Counts{Create: 3*batchOpsMax - witnessedOpsMax, Delete: 1, Equal: witnessedOpsMax}, 3)
}

func TestImportOfLargeValues(t *testing.T) {
	if testing.Short() {
		t.Skip("has values of megabytes")
	}
	f := newFixture(t)
	entries := numbered(9, 1<<20)
	_, err := f.load(append(slices.Clone(entries), keyfile.Entry{Key: "/z", Value: strings.Repeat("v", 1600<<10)}), "")
	if err == nil || !strings.Contains(err.Error(), `nothing was changed: the key "/z"`) || f.all().Count > 0 {
		t.Fatalf("got %v, and %d keys", err, f.all().Count)
	}
	f.expect(entries, "", Counts{Create: 9}, 9)
	f.expect(numbered(9, 1), "", Counts{Update: 9}, 1) // the present values exceed one response
}

// writerFunc implements io.Writer.
type writerFunc func([]byte)

func (w writerFunc) Write(p []byte) (int, error) {
	w(p)
	return len(p), nil
}

func TestExportReadsOneRevision(t *testing.T) {
	f := newFixture(t)
	f.expect(numbered(20, exportChunkBytes), "", Counts{Create: 20}, 1)
	f.putLeased("/a/lock")
	var text string
	n, err := Export(t.Context(), f.client, "/a/", writerFunc(func(lines []byte) {
		if _, err := keyfile.Read(strings.NewReader(text)); err == nil && text != "" {
			t.Errorf("a kill after %d bytes leaves a valid file", len(text))
		}
		text += string(lines)
		f.put("/a/0019", "later")
	}))
	if err != nil || n != (Exported{Keys: 20, Size: int64(keyfile.Size([]byte(text))), Leased: 1}) || strings.Contains(text, "later") {
		t.Errorf("got %+v, or a later value: %v", n, err)
	}
	file, err := keyfile.Read(strings.NewReader(text))
	if err != nil || len(file.Entries) != 20 {
		t.Errorf("the export has %d keys: %v", len(file.Entries), err)
	}
	text = ""
	_, err = Export(t.Context(), f.client, "", writerFunc(func(lines []byte) {
		text += string(lines)
		_, err := f.other.Compact(t.Context(), f.put("/b", ""))
		f.must(err)
	}))
	if !errors.Is(err, rpctypes.ErrCompacted) || strings.Contains(text, keyfile.End) {
		t.Errorf("after a compaction, got %v, or the last line of a whole export", err)
	}
}
