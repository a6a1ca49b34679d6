package cache

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

const (
	// chunkBytes is what a store adds to the key-values of each response or chunk.
	chunkBytes = 16
	// fieldCount is the number of RangeResponse's field count.
	fieldCount = 4
)

// Cost is what a store has sent for a range. keys counts the key-values that were sent, and count all keys of the range.
type Cost struct {
	bytes, keys, count int64
	// hidesSize is true if the values were omitted, or may be those of the past.
	hidesSize bool
}

// Add adds a chunk, whose Kvs may also be the body of a RangeResponse. It returns the encoded key-values.
func (c *Cost) Add(chunk *storepb.ScanChunk) (kvs [][]byte, err error) {
	c.count = chunk.Count
	for fields := chunk.Kvs; len(fields) > 0; {
		number, _, length := protowire.ConsumeField(fields)
		if length < 0 {
			return nil, kv.ErrMalformed
		}
		switch value := fields[protowire.SizeTag(number):]; number {
		case kv.FieldKvs:
			encoded, _ := protowire.ConsumeBytes(value)
			kvs = append(kvs, encoded)
		case fieldCount:
			count, _ := protowire.ConsumeVarint(value)
			c.count = int64(count)
		}
		fields = fields[length:]
	}
	c.bytes += int64(len(chunk.Kvs)) + chunkBytes
	c.keys += int64(len(kvs))
	return kvs, nil
}

// size returns the room that the range needs in the cache. It returns 0 unless all its present key-values were sent.
func (c Cost) size() int64 {
	if c.bytes == 0 || c.keys < c.count || c.hidesSize {
		return 0
	}
	return memoryOf(c.bytes, c.keys) + (1+c.keys/(segmentKeysMax/2))*segmentBytes
}
