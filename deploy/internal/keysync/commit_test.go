package keysync

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/keyfile"
)

// holdWrite makes a write time out, after passing the given number of writes. The returned function delivers that write,
// and fails the test if it changes anything.
func (f *fixture) holdWrite(passed int) (deliver func()) {
	var held *pb.TxnRequest
	f.onWrite = func(send func() error) error {
		if passed > 0 {
			passed--
			return send()
		}
		held = f.request
		f.onWrite = nil
		return rpctypes.ErrGRPCTimeout
	}
	return func() {
		f.Helper()
		before := f.all().Header.Revision
		resp, err := pb.NewKVClient(f.other.ActiveConnection()).Txn(f.Context(), held)
		if held == nil || err != nil || resp.Header.Revision != before {
			f.Errorf("the abandoned transaction has changed keys, or is missing: %v", err)
		}
	}
}

func (f *fixture) deleteFrom(key string) {
	_, err := f.other.Delete(f.Context(), key, clientv3.WithFromKey())
	f.must(err)
}

func TestAbandonedWriteKeepsLaterValues(t *testing.T) {
	f := newFixture(t)
	entries := numbered(2, 1)
	deliver := f.holdWrite(0)
	f.expect(entries, "", Counts{Create: 2}, 1)
	f.put(entries[0].Key, "later")
	deliver()
	if !strings.Contains(f.warnings.String(), "got no response") {
		t.Errorf("without a witness, the warnings are %q", &f.warnings)
	}

	deliver = f.holdWrite(0)
	f.expect(entries[:1], "/a/", Counts{Update: 1, Delete: 1}, 1)
	f.put(entries[0].Key, "later")
	f.put(entries[1].Key, "later")
	deliver()
}

func TestAbandonedWriteKeepsLaterDeletions(t *testing.T) {
	f := newFixture(t)
	entries := numbered(2*witnessedOpsMax, 1)
	deliver := f.holdWrite(1) // the witness is a key of the first batch
	f.expect(entries, "", Counts{Create: 2 * witnessedOpsMax}, 3)
	f.deleteFrom(entries[witnessedOpsMax].Key)
	deliver()

	deliver = f.holdWrite(0) // the witness is an unchanged key
	f.expect(entries, "", Counts{Create: witnessedOpsMax, Equal: witnessedOpsMax}, 2)
	f.expect(entries, "", Counts{Equal: 2 * witnessedOpsMax}, 0)
	f.deleteFrom(entries[witnessedOpsMax].Key)
	deliver()
	if f.warnings.Len() > 0 {
		t.Error(&f.warnings)
	}
}

func TestAbandonedWriteIsFencedAtAStricterEndpoint(t *testing.T) {
	f := newFixture(t)
	entries := numbered(2, 1)
	f.put(entries[0].Key, entries[0].Value) // the witness
	deliver := f.holdWrite(0)
	hold := f.onWrite
	f.onWrite = func(send func() error) error {
		err := hold(send)
		f.onWrite = func(send func() error) error {
			if len(f.request.Compare) > 1 {
				return rpctypes.ErrGRPCTooManyOps
			}
			return send()
		}
		return err
	}
	_, err := f.load(entries, "")
	f.must(err)
	f.deleteFrom(entries[1].Key)
	deliver()
}

func TestAbandonedUndoKeepsLaterDeletions(t *testing.T) {
	f := newFixture(t)
	f.put("/a/kept", "")
	deliver := f.holdWrite(0)
	f.must(f.undo([]keyfile.Entry{{Key: "/a/kept"}, {Key: "/a/lost"}}))
	f.deleteFrom("/a/lost")
	deliver()
}

func TestImportOutlivesItsWitness(t *testing.T) {
	f := newFixture(t)
	entries := numbered(2, 1)
	f.put(entries[0].Key, entries[0].Value)
	f.onWrite = func(send func() error) error {
		f.onWrite = nil
		f.put(entries[0].Key, "later")
		return send()
	}
	f.expect(entries, "", Counts{Create: 1, Equal: 1}, 2)
}

func TestImportOfAKeyThatKeepsChanging(t *testing.T) {
	if testing.Short() {
		t.Skip("provokes 200 conflicts")
	}
	f := newFixture(t)
	entries := []keyfile.Entry{{Key: "/hot", Value: "imported"}}
	conflicts := 2*conflictsMax - 1
	f.onWrite = func(send func() error) error {
		if conflicts > 0 {
			f.put("/hot", fmt.Sprint(conflicts))
			conflicts--
		}
		return send()
	}
	_, err := f.load(entries, "")
	if !errors.Is(err, errConflict) || !strings.Contains(err.Error(), `"/hot"`) {
		t.Fatalf("got %v", err)
	}
	f.expect(entries, "", Counts{Update: 1}, conflictsMax) // the last attempt succeeds
}
