package logid

import (
	"hash/crc32"

	"github.com/quartet-kv/quartet/proto/logpb"
)

// sumBytesMax limits the bytes of a payload that Sum covers. A payload begins with its session and its sequence number.
const sumBytesMax = 1 << 10

// Sum returns the checksum of an entry's payload. It is 0 only for an empty payload.
//
// Deprecated: Lineage identifies entries.
func Sum(payload []byte) uint32 {
	if len(payload) == 0 {
		return 0
	}
	return crc32.Update(uint32(len(payload)), crc32.IEEETable, payload[:min(len(payload), sumBytesMax)]) | 1
}

// Fingerprint identifies an entry even if a rollback of disks has made the cluster use its position twice.
//
// Deprecated: Lineage identifies entries.
type Fingerprint struct {
	At  ID
	Sum uint32
}

// Proto returns the message for f.
func (f Fingerprint) Proto() *logpb.Fingerprint {
	return &logpb.Fingerprint{At: f.At.Proto(), Sum: f.Sum}
}
