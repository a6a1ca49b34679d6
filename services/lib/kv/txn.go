package kv

import (
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Field numbers of TxnResponse and ResponseOp.
const (
	fieldSucceeded = 2
	fieldResponses = 3
	fieldOpRange   = 1
)

// opBytesMax is what a transaction's response adds to the body of each range.
const opBytesMax = 32

// CopiedBytesMax limits the values that the puts with ignore_value of one TXN_V3 write again. Every store holds them in memory,
// although the request lacks them. The limit is that of the largest request, and must never change.
const CopiedBytesMax = 32 << 20

// TxnResult is the result of a read-only transaction.
type TxnResult struct {
	Succeeded bool
	// Ranges has a result for each operation of the chosen branch, unless Large is true.
	Ranges []*Ranged
	// Large is true if the results exceed their Limits.
	Large bool
}

// ReadTxn evaluates a transaction whose operations are all ranges. The comparisons read present. Each range reads the
// Source that sourceFor returns for it; the argument is nil for any other operation. The limits apply to all results together.
func ReadTxn(present Source, req *etcdserverpb.TxnRequest, limits Limits, sourceFor func(*etcdserverpb.RangeRequest) (Source, error)) (TxnResult, error) {
	succeeded, err := Holds(present, req.Compare)
	if err != nil {
		return TxnResult{}, err
	}
	result, branch := TxnResult{Succeeded: succeeded}, req.Failure
	if succeeded {
		branch = req.Success
	}
	for _, op := range branch {
		src, err := sourceFor(op.GetRequestRange())
		if err != nil {
			return TxnResult{}, err
		}
		ranged, err := Range(src, op.GetRequestRange(), limits)
		if err != nil || ranged.Large {
			return TxnResult{Large: err == nil}, err
		}
		result.Ranges = append(result.Ranges, ranged)
		if limits.Bytes > 0 {
			limits.Bytes = max(limits.Bytes-ranged.Size()-opBytesMax, 1)
		}
	}
	return result, nil
}

// Size returns an upper bound of the length of Encode's result.
func (t *TxnResult) Size() int {
	size := opBytesMax
	for _, ranged := range t.Ranges {
		size += ranged.Size() + opBytesMax
	}
	return size
}

// Keys returns the number of key-values in all results.
func (t *TxnResult) Keys() (n int) {
	for _, ranged := range t.Ranges {
		n += len(ranged.Items)
	}
	return n
}

// Encode returns the encoded TxnResponse without its header. The headers of its ranges have the given revision.
func (t *TxnResult) Encode(revision int64) []byte {
	b := make([]byte, 0, t.Size())
	if t.Succeeded {
		b = AppendInt(b, fieldSucceeded, 1)
	}
	for _, ranged := range t.Ranges {
		start := len(b)
		b = ranged.AppendBody(AppendHeader(b, revision))
		b = Enclose(Enclose(b, start, fieldOpRange), start, fieldResponses)
	}
	return b
}

// Enclose turns the encoded message b[start:] into a field. It works in place, because the message may be large.
func Enclose(b []byte, start int, field protowire.Number) []byte {
	var head [16]byte
	tag := protowire.AppendTag(head[:0], field, protowire.BytesType)
	return slices.Insert(b, start, protowire.AppendVarint(tag, uint64(len(b)-start))...)
}
