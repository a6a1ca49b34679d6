package kv

import (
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

// TxnResult is the result of a read-only transaction.
type TxnResult struct {
	Succeeded bool
	// Ranges has a result for each operation of the chosen branch, unless Large is true.
	Ranges []*Ranged
	// Large is true if the results exceed the bytes that were allowed.
	Large bool
}

// ReadTxn evaluates a transaction whose operations are all ranges. The comparisons read present. Each range reads the
// Source that sourceFor returns for it; the argument is nil for any other operation. bytesMax limits all results together.
func ReadTxn(present Source, req *etcdserverpb.TxnRequest, bytesMax int, sourceFor func(*etcdserverpb.RangeRequest) (Source, error)) (TxnResult, error) {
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
		ranged, err := Range(src, op.GetRequestRange(), max(bytesMax, 1))
		if err != nil || ranged.Large {
			return TxnResult{Large: err == nil}, err
		}
		result.Ranges = append(result.Ranges, ranged)
		bytesMax -= ranged.Size() + opBytesMax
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

// Encode returns the encoded TxnResponse without its header. The headers of its ranges have the given revision.
func (t *TxnResult) Encode(revision int64) []byte {
	b := make([]byte, 0, t.Size())
	if t.Succeeded {
		b = AppendInt(b, fieldSucceeded, 1)
	}
	for _, ranged := range t.Ranges {
		response := ranged.AppendBody(AppendHeader(nil, revision))
		b = protowire.AppendTag(b, fieldResponses, protowire.BytesType)
		b = protowire.AppendVarint(b, uint64(protowire.SizeTag(fieldOpRange)+protowire.SizeBytes(len(response))))
		b = AppendMessage(b, fieldOpRange, response)
	}
	return b
}
