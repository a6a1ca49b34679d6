package apply_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
)

func TestLimitsOfGateways(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	malformed := errors.New("quartet: malformed command")
	w.expect(daemon, malformed, `gateway name: "g" ttl: 5`)
	const overhead = 7 // of the encoding
	for size, want := range map[int]error{16 << 10: nil, 16<<10 + 1: malformed} {
		body := encode(&logpb.Gateway{Name: strings.Repeat("g", size-overhead), Lease: 1, Ttl: 5})
		w.expectOutcome(want, fmt.Sprint(len(body), " bytes"), &logpb.Command{Kind: kinds["gateway"].kind, Body: body})
	}
	var all []*logpb.Gateway
	for i := range 1023 {
		all = append(all, &logpb.Gateway{Name: fmt.Sprintf("%04d", i)})
	}
	w.state.SetGateways(all)
	w.expect(daemon, nil, `gateway name: "last" lease: 2 ttl: 5`)
	w.expect(daemon, errs.ErrRequestTooManyRequests, `gateway name: "more" lease: 3 ttl: 5`)
	published := w.state.Gateways()
	w.expect(daemon, nil, `gateway name: "last" lease: 3 ttl: 5`)
	if published[1023].Lease != 2 {
		t.Error("a registration has changed the list that a reader holds")
	}
}

func TestRegistrationDoesNotEndALeaseTwice(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	w.state.SetGateways([]*logpb.Gateway{{Name: "g", Lease: 1}})
	effects := w.do(kinds["gateway"].kind, &logpb.Gateway{Name: "g", Lease: 2, Ttl: 5})
	if len(effects.Leases) != 1 {
		t.Error(w.show(effects))
	}
}

// The other stores can read the key, so this store must neither refuse the command nor skip the key.
func TestEachFailedReadStopsTheStore(t *testing.T) {
	for _, command := range []string{`put key: "a" ignore_value: true`, `delete key: "a"`, `revoke ID: 1`, `txn success {request_range {key: "a"}}`} {
		for read := int64(1); ; read++ {
			failed, err := applyWithFailedRead(t, command, read)
			if failed != (err != nil) || (read == 1 && !failed) {
				t.Errorf("%s: read %d has failed=%t, and Apply returned %v", command, read, failed, err)
			}
			if !failed {
				break
			}
		}
	}
}

// applyWithFailedRead applies a command to keys that are only on the disk, and fails the nth read of a file. It reports
// whether the command has made that many reads.
func applyWithFailedRead(t *testing.T, command string, n int64) (bool, error) {
	w := openWorld(t, false, neverSweep)
	w.expect(daemon, nil, `grant ID: 1 TTL: 5`)
	for _, key := range []byte("abc") {
		w.do(logpb.Command_PUT, &pb.PutRequest{Key: []byte{key}, Value: make([]byte, w.disk.Config.SegmentBytes), Lease: 1})
	}
	var left atomic.Int64
	w.disk.Config.FS = errorfs.Wrap(w.disk.Config.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && left.Add(-1) == 0 {
			return errorfs.ErrInjected
		}
		return nil
	}))
	w.reload()
	defer w.disk.Crash(0, rand.New(rand.NewPCG(1, 1))) // a failed store cannot close cleanly
	name, text, _ := strings.Cut(command, " ")
	c := &logpb.Command{Kind: kinds[name].kind, Body: w.body(kinds[name].request, text)}
	w.append(&logpb.Batch{Session: 1, FirstSeq: w.next[1] + 1, Commands: []*logpb.Command{c}})
	left.Store(n)
	_, err := w.machine.Apply(&consensuspb.DeliverResponse{Epoch: 1, ClusterId: 7, Entries: w.log[len(w.log)-1:]})
	return left.Swap(0) <= 0, err
}

// transact applies a transaction with the given operations.
func (w *world) transact(ops ...string) *apply.Effects {
	var txn pb.TxnRequest
	must(w.t, prototext.Unmarshal([]byte("success {request_"+strings.Join(ops, "} success {request_")+"}"), &txn))
	return w.do(logpb.Command_TXN_V2, &txn)
}

func responseOf(e *apply.Effects) outcome.Lazy { return e.Outcomes[len(e.Outcomes)-1].Outcome.Lazy }

func TestDeferredRangeShowsTheChangesOfItsTransaction(t *testing.T) {
	const list = `range {key: "a" range_end: "z" limit: 2}`
	for want, ops := range map[string][]string{
		"a b of 7": {`put {key: "a"}`, list, `range {key: "b"}`},
		"e f of 3": {`delete_range {key: "b" range_end: "e"}`, list},
		"b c of 5": {`delete_range {key: "f" range_end: "g"}`, list},
		"d e of 4": {`put {key: "a"}`, `delete_range {key: "a" range_end: "d"}`, list, `put {key: "a"}`},
		"f g of 2": {`delete_range {key: "0" range_end: "f"}`, list},
	} {
		for _, heldMax := range []int{0, neverSweep} {
			for _, complete := range []bool{false, true} {
				w := openWorld(t, complete, heldMax)
				w.transact(`put {key: "b"}`, `put {key: "c"}`, `put {key: "d"}`, `put {key: "e"}`, `put {key: "f"}`, `put {key: "g"}`)
				deferred := responseOf(w.transact(ops...))
				w.transact(`put {key: "a1"}`)
				body, err := deferred.Build(t.Context())
				must(t, err)
				var response pb.TxnResponse
				must(t, proto.Unmarshal(body, &response))
				listed := response.Responses[slices.Index(ops, list)].GetResponseRange()
				got := ""
				for _, item := range listed.Kvs {
					got += string(item.Key) + " "
				}
				got += fmt.Sprint("of ", listed.Count)
				if got != want {
					t.Errorf("%s with heldMax=%d and complete=%t: got %s, want %s", ops, heldMax, complete, got, want)
				}
			}
		}
	}
}

// The size decides whether a response is too large, and when the store drops it.
func TestSizeOfAResponseCountsTheValuesThatItReturns(t *testing.T) {
	const valueBytes = 10_000
	for op, values := range map[string]int{
		`range {key: "%s"}`: 2,
		`delete_range {key: "%s" range_end: "%[1]sz" prev_kv: true}`: 2,
		`delete_range {key: "%s" range_end: "%[1]sz"}`:               0,
	} {
		for _, heldMax := range []int{0, neverSweep} {
			w := openWorld(t, true, heldMax)
			for _, key := range []string{"a", "b"} {
				w.do(logpb.Command_PUT, &pb.PutRequest{Key: []byte(key), Value: make([]byte, valueBytes)})
			}
			got := responseOf(w.transact(fmt.Sprintf(op, "a"), fmt.Sprintf(op, "b"))).Bytes()
			if got/valueBytes != values {
				t.Errorf("%s with heldMax=%d: got %d bytes, want %d values", op, heldMax, got, values)
			}
		}
	}
}

func TestEventsAreOmittedIfAnyStoredKeyIsRecreated(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	w.transact(`put {key: "a"}`)
	effects := w.transact(`put {key: "b"}`, `delete_range {key: "a" range_end: "c"}`, `put {key: "a"}`, `put {key: "b"}`)
	if effects.Omitted == nil {
		t.Error(w.show(effects))
	}
}

func TestEventsAreOmittedIfANewValueExceedsTheMemoryLimit(t *testing.T) {
	effects := openWorld(t, true, 5000).do(logpb.Command_PUT, &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 6000)})
	if effects.Omitted == nil {
		t.Errorf("the events hold %d bytes", effects.Bytes)
	}
}

func TestExpiryOfExactlyOneMiBEndsItsRevision(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	w.expect(daemon, nil, `grant ID: 1 TTL: 5`, `grant ID: 2 TTL: 5`)
	item := keyspace.Item{Key: []byte("a"), Value: make([]byte, 1<<20), Create: 2, Mod: 2, Version: 1, Lease: 1}
	overhead := kv.Size(&item) - len(item.Value)
	w.do(logpb.Command_PUT, &pb.PutRequest{Key: item.Key, Value: item.Value[overhead:], Lease: 1})
	w.expect(daemon, nil, `put key: "b" lease: 2`)
	effects := w.do(logpb.Command_LEASE_EXPIRE, &logpb.LeaseExpire{Leases: []*logpb.LeaseFence{{Id: 1, GrantIndex: 2}, {Id: 2, GrantIndex: 3}}})
	if effects.RevisionCount != 2 {
		t.Errorf("the expiry has %d revisions", effects.RevisionCount)
	}
}

// After a restart, the keyspace has the number of keys before it has the keys.
func TestRecreatedKeyCountsOnceDuringTheWarmUp(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	w.transact(`put {key: "a"}`, `put {key: "b"}`)
	blocks, _ := w.state.Keyspace.Blocks(2)
	w.complete = false
	w.reload()
	w.state.Keyspace.Restore(blocks)
	w.transact(`delete_range {key: "a"}`, `put {key: "a"}`, `put {key: "b"}`)
	got := w.state.Keyspace.Count(nil, nil, 0)
	if got.N != 2 {
		t.Errorf("got %+v", got)
	}
}
