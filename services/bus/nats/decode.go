package nats

import (
	"errors"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/buspb"
)

// Field numbers of buspb.Batch, buspb.Revision and buspb.Event.
const (
	fieldRevisions = 10

	fieldRevision = 1
	fieldEvents   = 2

	fieldKey    = 1
	fieldDelete = 2
	fieldKV     = 3
	fieldPrevKV = 4
)

var errMalformed = errors.New("invalid protobuf wire format")

// decodeBatch decodes a buspb.Batch whose keys and values point into data. It drops unknown fields
// of revisions and events.
//
// Every gateway decodes every write of the cluster. proto.Unmarshal would copy each key and value,
// and allocate six objects for a put. decodeBatch allocates a few arrays for the whole batch.
func decodeBatch(data []byte) (*buspb.Batch, error) {
	var head []byte // all fields except the revisions
	var revisions, events int
	f := fields{rest: data}
	for f.next() {
		if !f.is(fieldRevisions, protowire.BytesType) {
			head = append(head, f.whole...)
			continue
		}
		revisions++
		for r := (fields{rest: f.bytes}); r.next(); {
			if r.is(fieldEvents, protowire.BytesType) {
				events++
			}
		}
	}
	if f.err != nil {
		return nil, f.err
	}
	batch := &buspb.Batch{}
	if err := proto.Unmarshal(head, batch); err != nil {
		return nil, err
	}
	batch.Revisions = allocate[buspb.Revision](revisions)
	unfilled, unused := batch.Revisions, allocate[buspb.Event](events)
	for f = (fields{rest: data}); f.next(); {
		if !f.is(fieldRevisions, protowire.BytesType) {
			continue
		}
		if err := decodeRevision(f.bytes, unfilled[0], unused); err != nil {
			return nil, err
		}
		unfilled, unused = unfilled[1:], unused[len(unfilled[0].Events):]
	}
	return batch, nil
}

// allocate returns pointers to the n elements of one new array.
func allocate[T any](n int) []*T {
	values, pointers := make([]T, n), make([]*T, n)
	for i := range values {
		pointers[i] = &values[i]
	}
	return pointers
}

// decodeRevision takes the revision's events from the front of unused.
func decodeRevision(data []byte, r *buspb.Revision, unused []*buspb.Event) error {
	n := 0
	f := fields{rest: data}
	for f.next() {
		switch {
		case f.is(fieldRevision, protowire.VarintType):
			r.Revision = int64(f.varint)
		case f.is(fieldEvents, protowire.BytesType):
			if err := decodeEvent(f.bytes, unused[n]); err != nil {
				return err
			}
			n++
		}
	}
	r.Events = unused[:n:n]
	return f.err
}

func decodeEvent(data []byte, e *buspb.Event) error {
	f := fields{rest: data}
	for f.next() {
		switch {
		case f.is(fieldKey, protowire.BytesType):
			e.Key = f.bytes
		case f.is(fieldDelete, protowire.VarintType):
			e.Delete = f.varint != 0
		case f.is(fieldKV, protowire.BytesType):
			e.Kv = f.bytes
		case f.is(fieldPrevKV, protowire.BytesType):
			e.PrevKv = f.bytes
		}
	}
	return f.err
}

// fields iterates over the fields of an encoded message.
type fields struct {
	rest []byte
	err  error

	// The current field.
	number protowire.Number
	kind   protowire.Type
	whole  []byte // tag and value
	bytes  []byte // the value of a BytesType
	varint uint64 // the value of a VarintType
}

func (f *fields) is(number protowire.Number, kind protowire.Type) bool {
	return f.number == number && f.kind == kind
}

// next moves to the next field. It returns false at the end, and sets err if the message is malformed.
func (f *fields) next() bool {
	if len(f.rest) == 0 {
		return false
	}
	var tag, value int
	if f.number, f.kind, tag = protowire.ConsumeTag(f.rest); tag < 0 || f.number > protowire.MaxValidNumber {
		f.err = errMalformed
		return false
	}
	switch f.kind {
	case protowire.BytesType:
		f.bytes, value = protowire.ConsumeBytes(f.rest[tag:])
		f.bytes = f.bytes[:len(f.bytes):len(f.bytes)] // an append must not overwrite the next field
	case protowire.VarintType:
		f.varint, value = protowire.ConsumeVarint(f.rest[tag:])
	default:
		value = protowire.ConsumeFieldValue(f.number, f.kind, f.rest[tag:])
	}
	if value < 0 {
		f.err = errMalformed
		return false
	}
	f.whole, f.rest = f.rest[:tag+value], f.rest[tag+value:]
	return true
}
