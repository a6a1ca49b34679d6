// Package batchwire decodes a batch of the change feed without copying its keys and values. Every gateway receives every
// event, and keeps few of them.
package batchwire

import (
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/buspb"
)

// The tags of the fields of Batch, Revision and Event.
const (
	tagRevisions  = 10<<3 | uint64(protowire.BytesType)
	tagCompressed = 16<<3 | uint64(protowire.BytesType)
	tagRevision   = 1<<3 | uint64(protowire.VarintType)
	tagEvents     = 2<<3 | uint64(protowire.BytesType)
	tagKey        = 1<<3 | uint64(protowire.BytesType)
	tagDelete     = 2<<3 | uint64(protowire.VarintType)
	tagKv         = 3<<3 | uint64(protowire.BytesType)
	tagPrevKv     = 4<<3 | uint64(protowire.BytesType)
)

// othersBytesUsual holds the fields of an ordinary batch other than its revisions.
const othersBytesUsual = 128

// Unmarshal decodes a batch without copying its keys, its values or its compressed block, so data must not change
// afterwards. Unlike proto.Unmarshal, it drops the unknown fields of revisions and events.
func Unmarshal(data []byte, b *buspb.Batch) error {
	var revisions []*buspb.Revision
	var compressed []byte
	others := make([]byte, 0, othersBytesUsual)
	var err error
	for f := (fields{data: data, err: &err}); f.next(); {
		switch f.tag {
		case tagRevisions:
			revisions = append(revisions, revisionOf(f.message()))
		case tagCompressed:
			compressed = f.bytes
		default:
			others = append(others, f.encoded...)
		}
	}
	if err != nil {
		return err
	}
	err = proto.Unmarshal(others, b)
	b.Revisions = revisions
	b.Compressed = compressed
	return err
}

func revisionOf(f fields) *buspb.Revision {
	r := &buspb.Revision{}
	for f.next() {
		switch f.tag {
		case tagRevision:
			r.Revision = int64(f.varint)
		case tagEvents:
			r.Events = append(r.Events, eventOf(f.message()))
		}
	}
	return r
}

func eventOf(f fields) *buspb.Event {
	e := &buspb.Event{}
	for f.next() {
		switch f.tag {
		case tagKey:
			e.Key = f.bytes
		case tagDelete:
			e.Delete = f.varint != 0
		case tagKv:
			e.Kv = f.bytes
		case tagPrevKv:
			e.PrevKv = f.bytes
		}
	}
	return e
}

// fields iterates over the fields of a message. All messages of a batch share err.
type fields struct {
	data []byte
	err  *error
	// These describe the present field.
	tag, varint    uint64
	encoded, bytes []byte
}

func (f *fields) message() fields { return fields{data: f.bytes, err: f.err} }

// next advances to the next field. It returns false at the end of the message, or if the message is malformed.
func (f *fields) next() bool {
	if len(f.data) == 0 {
		return false
	}
	number, kind, tagLength := protowire.ConsumeTag(f.data)
	value, length := f.data[max(0, tagLength):], tagLength
	switch {
	case tagLength < 0:
	case kind == protowire.BytesType:
		f.bytes, length = protowire.ConsumeBytes(value)
		f.bytes = slices.Clip(f.bytes)
	case kind == protowire.VarintType:
		f.varint, length = protowire.ConsumeVarint(value)
	default:
		length = protowire.ConsumeFieldValue(number, kind, value)
	}
	if length < 0 {
		*f.err = protowire.ParseError(length)
		return false
	}
	f.tag = protowire.EncodeTag(number, kind)
	f.encoded, f.data = f.data[:tagLength+length], value[length:]
	return true
}
