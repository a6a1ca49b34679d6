package keysync

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/services/lib/keyfile"
)

// forImportAndUndo runs a test with each of the two ways to make the prefix /a/ equal to the entries.
func forImportAndUndo(t *testing.T, name string, test func(f *fixture, write func([]keyfile.Entry) error)) {
	t.Run(name+"/import", func(t *testing.T) {
		f := newFixture(t)
		test(f, func(entries []keyfile.Entry) error {
			_, err := f.load(entries, "/a/")
			return err
		})
	})
	t.Run(name+"/undo", func(t *testing.T) {
		f := newFixture(t)
		test(f, f.undo)
	})
}

func TestBatchBeyondALimitIsHalved(t *testing.T) {
	t.Parallel()
	const keys, limit = 3 * batchOpsMax, 20
	for _, refusal := range []error{rpctypes.ErrGRPCTooManyOps, rpctypes.ErrGRPCRequestTooLarge} {
		forImportAndUndo(t, rpctypes.ErrorDesc(refusal), func(f *fixture, write func([]keyfile.Entry) error) {
			refused := 0
			f.onWrite = func(send func() error) error {
				if len(f.request.Success) > limit {
					refused++
					return refusal
				}
				return send()
			}
			f.must(write(numbered(keys, 1)))
			if got := f.all().Count; got != keys {
				f.Errorf("the cluster has %d keys, want %d", got, keys)
			}
			if errors.Is(refusal, rpctypes.ErrGRPCTooManyOps) && refused > 3 { // a whole batch, a half and a quarter
				f.Errorf("%d transactions were refused, so later batches ignore the limit", refused)
			}
		})
	}
}

func TestLostResponseIsConfirmed(t *testing.T) {
	t.Parallel()
	for name, second := range map[string]error{"failed guard": nil, "stricter endpoint": rpctypes.ErrGRPCTooManyOps} {
		forImportAndUndo(t, name, func(f *fixture, write func([]keyfile.Entry) error) {
			f.put("/a/0000", "old")
			for _, entries := range [][]keyfile.Entry{numbered(4, 1), numbered(2, 1)} { // puts, and then only deletions
				before := f.all().Header.Revision
				f.loseResponse(func() {}, second)
				f.must(write(entries))
				if got := f.all(); int(got.Count) != len(entries) || got.Header.Revision != before+1 {
					f.Errorf("got %d keys in %d revisions", got.Count, got.Header.Revision-before)
				}
			}
			if strings.Contains(f.warnings.String(), "warning") {
				f.Error(&f.warnings)
			}
		})
	}
}

func TestAppliedWriteIsNotRepeated(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		later  string
		second error
	}{
		"failed guard":      {"later", nil},
		"stricter endpoint": {"later", rpctypes.ErrGRPCTooManyOps},
		"too large to read": {strings.Repeat("x", 1<<20), nil},
	} {
		forImportAndUndo(t, name, func(f *fixture, write func([]keyfile.Entry) error) {
			entries := numbered(6, 1)
			f.loseResponse(func() {
				for _, e := range entries[1:] {
					f.put(e.Key, c.later)
				}
			}, c.second)
			err := write(entries)
			if !strings.Contains(fmt.Sprint(err), "another ") {
				f.Errorf("got %v, want a conflict", err)
			}
			for _, kv := range f.all().Kvs[1:] {
				if string(kv.Value) != c.later {
					f.Errorf("the later value of %s was overwritten", kv.Key)
				}
			}
		})
	}
}

func TestUndoFailsOnlyForTheKeyInConflict(t *testing.T) {
	f := newFixture(t)
	entries := numbered(2*batchOpsMax, 1)
	f.onWrite = func(send func() error) error {
		f.onWrite = nil
		f.put(entries[100].Key, "later")
		return send()
	}
	err := f.undo(entries)
	if err == nil || strings.Count(f.warnings.String(), concurrentWrite) != 1 {
		t.Errorf("got %v, and the output\n%s", err, &f.warnings)
	}
	if got := f.all(); int(got.Count) != len(entries) || string(got.Kvs[100].Value) != "later" {
		t.Errorf("the cluster has %d keys, or has lost the concurrent write", got.Count)
	}
}
