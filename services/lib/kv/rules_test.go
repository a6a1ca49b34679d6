package kv

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
)

// sorted is a Source of items in key order. An item without a version has been deleted.
type sorted []keyspace.Item

func (s sorted) Get(key []byte) (keyspace.Item, error) {
	for _, it := range s {
		if bytes.Equal(it.Key, key) {
			return it, nil
		}
	}
	return keyspace.Item{}, nil
}

func (s sorted) Ascend(lo, hi []byte, _ int, each func(*keyspace.Item) bool) error {
	for _, it := range s {
		if it.Exists() && string(it.Key) >= string(lo) && (hi == nil || string(it.Key) < string(hi)) && !each(&it) {
			break
		}
	}
	return nil
}

func (s sorted) Count(lo, hi []byte) (n int64, err error) {
	err = s.Ascend(lo, hi, 0, func(*keyspace.Item) bool {
		n++
		return true
	})
	return n, err
}

var threeKeys = sorted{
	{Key: []byte("a"), Value: []byte("5"), Create: 4, Mod: 8, Version: 2, Lease: 6},
	{Key: []byte("b"), Value: []byte("7"), Create: 3, Mod: 7, Version: 3},
	{Key: []byte("c"), Value: []byte("6"), Create: 2, Mod: 9, Version: 1, Lease: 6},
	{Key: []byte("d"), Mod: 10},
}

func parseText[M proto.Message](t *testing.T, m M, text string) M {
	t.Helper()
	err := prototext.Unmarshal([]byte(text), m)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestComparisonsChooseTheBranch(t *testing.T) {
	cases := map[string]bool{
		`key: "d" target: MOD mod_revision: 0`:                true,
		`key: "d" target: VALUE value: ""`:                    false,
		`key: "d" target: VALUE result: NOT_EQUAL value: "1"`: false,
		`key: "a" range_end: "\0" result: GREATER version: 0`: true,
		`key: "a" range_end: "\0" result: GREATER version: 1`: false,
		`key: "a" range_end: "c" result: GREATER version: 1`:  true,
		`key: "a" range_end: "d" target: LEASE lease: 6`:      false,
		`key: "x" range_end: "z" version: 0`:                  true,
		`key: "x" range_end: "z" version: 1`:                  false,
		`key: "a" result: 9`:                                  true,
	}
	for target, actual := range map[string]int{
		`VALUE value: "%d"`: 5, `CREATE create_revision: %d`: 4, `MOD mod_revision: %d`: 8, `VERSION version: %d`: 2, `LEASE lease: %d`: 6,
	} {
		for n := actual - 1; n <= actual+1; n++ {
			for result, want := range map[string]bool{"EQUAL": actual == n, "NOT_EQUAL": actual != n, "GREATER": actual > n, "LESS": actual < n} {
				cases[fmt.Sprintf(`key: "a" result: %s target: `+target, result, n)] = want
			}
		}
	}
	for compare, want := range cases {
		txn := parseText(t, &pb.TxnRequest{}, `compare {key: "x"} compare {`+compare+`} compare {key: "x"}
			success {request_range {key: "a"}} failure {request_range {key: "x"}}`)
		result, err := ReadTxn(threeKeys, txn, Limits{Bytes: 1000}, func(*pb.RangeRequest) (Source, error) { return threeKeys, nil })
		var got pb.TxnResponse
		err = errors.Join(err, proto.Unmarshal(result.Encode(10), &got))
		if err != nil || got.Succeeded != want || len(got.Responses) != 1 || (got.Responses[0].GetResponseRange().GetCount() == 1) != want {
			t.Errorf("%s: got %v, %v; want %t", compare, &got, err, want)
		}
	}
}

// Permissions are unions of spans.
func TestSpansAgreeWithTheirKeys(t *testing.T) {
	bounds := []string{"\x00", "\x00a", "a", "a\x00", "aa", "b", "b\x00"}
	var probes []string
	for _, key := range bounds {
		probes = append(probes, key, key+"\x00", key+"z")
	}
	setOf := func(contains func(key string) bool) (set uint64) {
		for i, key := range probes {
			if contains(key) {
				set |= 1 << i
			}
		}
		return set
	}
	sets := make(map[Span]uint64)
	for _, lo := range bounds {
		for _, end := range append([]string{""}, bounds...) {
			s := SpanOf([]byte(lo), []byte(end))
			sets[s] = setOf(func(key string) bool { return (end == "" && key == lo) || (key >= lo && (end == "\x00" || key < end)) })
			if setOf(func(key string) bool { return s.Contains([]byte(key)) }) != sets[s] || s.Empty() != (sets[s] == 0) ||
				s.Single() != (end == "" || end == lo+"\x00") || SpanOf(s.Wire()) != s {
				t.Errorf("the span %q does not describe the key %q with the end %q", s, lo, end)
			}
		}
	}
	for a, inA := range sets {
		for b, inB := range sets {
			union := Union([]Span{a, b})
			got := setOf(func(key string) bool {
				return slices.ContainsFunc(union, func(s Span) bool { return s.Contains([]byte(key)) })
			})
			if got != inA|inB || slices.ContainsFunc(union, Span.Empty) || (len(union) == 2 && (union[0].Hi == "" || union[0].Hi >= union[1].Lo)) {
				t.Errorf("the union of %q and %q is %q", a, b, union)
			}
			if inA != 0 && a.Within(b) != (inA&inB == inA) {
				t.Errorf("%q within %q: %t", a, b, a.Within(b))
			}
		}
	}
}

func TestTransactionsThatNoSpaceRefuses(t *testing.T) {
	for text, want := range map[string]bool{
		`success {request_delete_range {}} failure {request_txn {success {request_range {}}}}`: false,
		`success {request_range {}} success {request_put {}}`:                                  true,
		`success {request_txn {}} failure {request_txn {failure {request_put {}}}}`:            true,
	} {
		if MayPut(parseText(t, &pb.TxnRequest{}, text)) != want {
			t.Errorf("%s: MayPut is not %t", text, want)
		}
	}
	const compactor = `compare {key: "compact_rev_key"} success {request_put {key: "compact_rev_key" value: "-9223372036854775808"}}
		failure {request_range {key: "compact_rev_key"}}`
	for _, insertion := range []struct{ after, text string }{
		{}, {`compare {key: "`, `x`}, {`put {key: "`, `x`}, {`range {key: "`, `x`}, {`value: "`, `x`},
		{`compare {`, `range_end: "z" `}, {`range {`, `range_end: "z" `},
		{`put {`, `lease: 1 `}, {`put {`, `ignore_value: true `}, {`put {`, `ignore_lease: true `},
		{compactor, `compare {}`}, {compactor, `success {}`}, {compactor, `failure {}`},
	} {
		text := strings.Replace(compactor, insertion.after, insertion.after+insertion.text, 1)
		if IsCompactorTxn(parseText(t, &pb.TxnRequest{}, text)) != (text == compactor) {
			t.Errorf("IsCompactorTxn is wrong for %s", text)
		}
	}
}

// withoutValues omits the values in a walk, as a store does with long values.
type withoutValues struct{ sorted }

func (s withoutValues) Ascend(lo, hi []byte, want int, each func(*keyspace.Item) bool) error {
	return s.sorted.Ascend(lo, hi, want, func(it *keyspace.Item) bool { return each(&keyspace.Item{Key: it.Key, ValueOmitted: true}) })
}

func TestEachOptionOfARange(t *testing.T) {
	// check describes each item by its key, its value and its lease.
	check := func(src Source, options, want string) {
		request := parseText(t, &pb.RangeRequest{}, `key: "a" `+options)
		r, err := Range(src, request, Limits{})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		var encoded []byte
		for _, it := range r.Items {
			shown := r.shown(&it)
			got = append(got, fmt.Sprintf("%s%s/%d", shown.Key, shown.Value, shown.Lease))
			encoded = r.AppendItem(encoded, &it)
		}
		fitting, _ := Range(src, request, Limits{Bytes: len(encoded)})
		large, _ := Range(src, request, Limits{Bytes: len(encoded) - 1})
		if strings.Join(got, " ") != want || r.Large || fitting.Large || !large.Large {
			t.Errorf("%s: got %v, want %s; Large is %t, %t and %t", options, got, want, r.Large, fitting.Large, large.Large)
		}
	}
	check(threeKeys, ``, "a5/6")
	check(withoutValues{threeKeys}, `range_end: "c" sort_order: DESCEND`, "b7/0 a5/6")
	for options, want := range map[string]string{
		`limit: 2`:                           "a5/6 b7/0",
		`min_mod_revision: 8`:                "a5/6 c6/6",
		`max_mod_revision: 8`:                "a5/6 b7/0",
		`min_create_revision: 3`:             "a5/6 b7/0",
		`max_create_revision: 3`:             "b7/0 c6/6",
		`sort_target: CREATE limit: 1`:       "c6/6",
		`sort_target: MOD limit: 1`:          "b7/0",
		`sort_target: VERSION`:               "c6/6 a5/6 b7/0",
		`keys_only: true`:                    "a/6 b/0 c/6",
		`keys_only: true sort_target: VALUE`: "a/6 c/6 b/0",
	} {
		check(threeKeys, `range_end: "z" `+options, want)
	}
}

func TestLastKeysNeedNoCopyOfTheRange(t *testing.T) {
	var src sorted
	for keys := int64(1); keys <= 100; keys++ {
		src = append(src, keyspace.Item{Key: []byte{byte(keys)}, Mod: keys, Version: 1})
		for limit := int64(1); limit <= 4; limit++ {
			const passingMax = 90
			request := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, SortOrder: pb.RangeRequest_DESCEND, Limit: limit, MaxModRevision: passingMax}
			r, err := Range(src, request, Limits{})
			if err != nil || r.Count != keys || r.More != (keys > limit) || int64(len(r.Items)) != min(keys, limit) || cap(r.Items) > 20 {
				t.Fatalf("the last %d of %d keys: %+v with room for %d, %v", limit, keys, r, cap(r.Items), err)
			}
			for i, it := range r.Items {
				if it.Mod != min(keys, passingMax)-int64(i) {
					t.Fatalf("the last %d of %d keys: %+v", limit, keys, r.Items)
				}
			}
		}
	}
}

// unreadable fails every read that begins at the key b.
type unreadable struct{ withoutValues }

func (s unreadable) Get(key []byte) (keyspace.Item, error) {
	if string(key) == "b" {
		return keyspace.Item{}, io.ErrUnexpectedEOF
	}
	return s.sorted.Get(key)
}

func (s unreadable) Ascend(lo, hi []byte, want int, each func(*keyspace.Item) bool) error {
	_, err := s.Get(lo)
	return errors.Join(err, s.withoutValues.Ascend(lo, hi, want, each))
}

func TestFailedReadIsNoMissingKey(t *testing.T) {
	src := unreadable{withoutValues{threeKeys}}
	for _, text := range []string{
		`compare {key: "b"}`, `compare {key: "b" range_end: "b"}`, `success {request_range {key: "b"}}`,
		`success {request_range {key: "b" range_end: "z" limit: 1}}`, `success {request_range {key: "a" range_end: "z" sort_order: DESCEND}}`,
	} {
		_, err := ReadTxn(src, parseText(t, &pb.TxnRequest{}, text), Limits{Bytes: 1000}, func(*pb.RangeRequest) (Source, error) { return src, nil })
		if !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("%s: %v", text, err)
		}
	}
}
