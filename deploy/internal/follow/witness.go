package follow

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// digestBytes is the length of each half of a witness.
const digestBytes = 16

// witness is a digest of the puts of one revision, followed by a digest of the deletes. A compaction
// at the revision keeps the puts but may remove the deletes, so the halves are compared separately.
// Each half is the XOR of the events' hashes, and is zero without events. Backups store witnesses,
// so the encoding must not change.
type witness [2 * digestBytes]byte

func witnessOf(events []*mvccpb.Event) (w witness) {
	// Only a key's last event counts, because a compaction removes the earlier ones.
	seen := make(map[string]bool)
	for _, event := range slices.Backward(events) {
		kv := event.Kv
		if seen[string(kv.Key)] {
			continue
		}
		seen[string(kv.Key)] = true
		hash := sha256.New()
		half := w[digestBytes:]
		if event.Type == mvccpb.Event_PUT {
			half = w[:digestBytes]
			var numbers []byte
			for _, n := range []int64{kv.CreateRevision, kv.Version, kv.Lease, int64(len(kv.Value))} {
				numbers = binary.BigEndian.AppendUint64(numbers, uint64(n))
			}
			hash.Write(numbers)
			hash.Write(kv.Value)
		}
		hash.Write(kv.Key)
		subtle.XORBytes(half, half, hash.Sum(nil))
	}
	return w
}

func (w witness) puts() [digestBytes]byte { return [digestBytes]byte(w[:digestBytes]) }
