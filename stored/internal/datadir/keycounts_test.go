package datadir

import (
	"encoding/binary"
	"hash/crc32"
	"reflect"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// FuzzIndex: whatever bytes a saved index has, it is refused, or it is one that would be
// saved like this.
func FuzzIndex(f *testing.F) {
	at := engine.Position{Stamp: 7}
	body := func(raw []byte) []byte { return raw[len(appendPosition(nil, at)) : len(raw)-crc32.Size] }
	f.Add(body(encodeIndex(at, keyspace.Blocks{Firsts: []string{"a", "bc"}, Counts: []int{3, 500}})))
	f.Fuzz(func(t *testing.T, b []byte) {
		raw := append(appendPosition(nil, at), b...)
		raw = binary.BigEndian.AppendUint32(raw, crc32.Checksum(raw, crc32.MakeTable(crc32.Castagnoli)))
		blocks, err := decodeIndex(at, raw)
		if err != nil {
			return
		}
		if again, err := decodeIndex(at, encodeIndex(at, blocks)); err != nil || !reflect.DeepEqual(again, blocks) {
			t.Fatalf("%x: %+v, then %+v, %v", b, blocks, again, err)
		}
	})
}
