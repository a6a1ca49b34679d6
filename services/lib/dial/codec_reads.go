package dial

import (
	"io"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/internal/buffers"
)

// The numbers of ScanChunk.kvs, ReadResults.results and ReadResult.body.
const (
	fieldKvs     = 1
	fieldResults = 1
	fieldBody    = 4
)

// merging decodes further fields of a message.
var merging = proto.UnmarshalOptions{Merge: true}

// marshalChunk encodes a chunk without copying its key-values. gRPC releases them when it has sent them.
func marshalChunk(m *storepb.ScanChunk) (mem.BufferSlice, error) {
	kvs := m.Kvs
	if len(kvs) == 0 {
		return marshal(m)
	}
	m.Kvs = nil
	rest, err := proto.Marshal(m)
	m.Kvs = kvs
	if err != nil {
		return nil, err
	}
	head := protowire.AppendVarint(protowire.AppendTag(nil, fieldKvs, protowire.BytesType), uint64(len(kvs)))
	return mem.BufferSlice{mem.SliceBuffer(head), mem.NewBuffer(&kvs, buffers.Pool{}), mem.SliceBuffer(rest)}, nil
}

// unmarshalChunk copies the key-values once, from gRPC's frames to a recycled buffer, if they are the first field.
func unmarshalChunk(data mem.BufferSlice, m *storepb.ScanChunk) error {
	m.Reset()
	r := data.Reader()
	defer r.Close()
	var head [16]byte
	data.CopyTo(head[:])
	number, kind, tagBytes := protowire.ConsumeTag(head[:])
	length, lengthBytes := protowire.ConsumeVarint(head[max(0, tagBytes):])
	left := r.Remaining() - tagBytes - lengthBytes
	if number == fieldKvs && kind == protowire.BytesType && lengthBytes > 0 && left > 0 && length <= uint64(left) {
		m.Kvs = *buffers.Pool{}.Get(int(length))
		_, _ = r.Discard(tagBytes + lengthBytes) // r has all these bytes, so no read fails
		_, _ = io.ReadFull(r, m.Kvs)
	}
	rest := make([]byte, r.Remaining())
	_, _ = io.ReadFull(r, rest)
	return merging.Unmarshal(rest, m)
}

// releaseBodies releases the long bodies of results that have been encoded.
func releaseBodies(m *storepb.ReadResults) {
	for _, r := range m.Results {
		if len(r.GetBody()) > buffers.BytesMin {
			buffers.Pool{}.Put(new(r.Body))
		}
	}
}

// unmarshalResults gives each long body its own recycled buffer, because each has another receiver.
func unmarshalResults(data []byte, m *storepb.ReadResults) error {
	m.Reset()
	return unmarshalAround(data, m, fieldResults, func(encoded []byte) error {
		r := &storepb.ReadResult{}
		m.Results = append(m.Results, r)
		return unmarshalAround(encoded, r, fieldBody, func(body []byte) error {
			r.Body = *buffers.Pool{}.Get(len(body))
			copy(r.Body, body)
			return nil
		})
	})
}

// unmarshalAround merges data into m, but passes each long value of one field to take instead. It keeps the order of the fields.
func unmarshalAround(data []byte, m proto.Message, field protowire.Number, take func([]byte) error) error {
	for at := 0; len(data)-at > buffers.BytesMin; {
		number, kind, n := protowire.ConsumeField(data[at:])
		if n < 0 {
			return protowire.ParseError(n)
		}
		if number != field || kind != protowire.BytesType || n <= buffers.BytesMin {
			at += n
			continue
		}
		_, _, tagBytes := protowire.ConsumeTag(data[at:])
		value, _ := protowire.ConsumeBytes(data[at+tagBytes:])
		err := merging.Unmarshal(data[:at], m)
		if err == nil {
			err = take(value)
		}
		if err != nil {
			return err
		}
		data = data[at+n:]
		at = 0
	}
	return merging.Unmarshal(data, m)
}
