package simulation

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	ballastPrefix = "ballast/"
	ballastKeys   = 20
)

func ballastKey(r *rand.Rand) string { return fmt.Sprint(ballastPrefix, r.IntN(ballastKeys)) }

// ballastSum is the checksum with which a value of the ballast ends. It includes the key.
func ballastSum(key, content []byte) uint32 {
	return crc32.Update(crc32.ChecksumIEEE(key), crc32.IEEETable, content)
}

// writeBallast puts and deletes large values, so that logs and segments fill up. It never returns.
func (w *world) writeBallast(r *rand.Rand) {
	const pause = 400 * time.Millisecond
	repeat(pause, func(ctx context.Context) {
		value := make([]byte, w.settings.BallastBytes/pick(r, 1, 10, 10, 100))
		for i := 0; i < len(value); i += 4 {
			value[i] = byte(r.Uint32())
		}
		key := ballastKey(r)
		value = binary.BigEndian.AppendUint32(value, ballastSum([]byte(key), value))
		op := clientv3.OpPut(key, string(value))
		if r.IntN(ballastKeys) == 0 {
			op = clientv3.OpDelete(ballastPrefix, clientv3.WithPrefix())
		}
		_, _ = w.client.Do(ctx, op) // nothing depends on the result
	})
}

// readBallast fails if a get or a list returns other bytes than were written. Their responses are long enough to use
// recycled buffers, which tests overwrite at their release. It never returns.
func (w *world) readBallast(r *rand.Rand) {
	const pause = 2 * time.Second
	repeat(pause, func(ctx context.Context) {
		key := ballastKey(r)
		end := pick(r, "", clientv3.GetPrefixRangeEnd(ballastPrefix))
		resp, err := w.client.Get(ctx, key, clientv3.WithRange(end))
		if err != nil && strings.Contains(err.Error(), "failed to unmarshal") {
			w.fail("a read of the ballast is corrupt: %v", err)
		}
		if err != nil {
			return
		}
		for _, kv := range resp.Kvs {
			n := len(kv.Value) - crc32.Size
			foreign := string(kv.Key) != key && (string(kv.Key) < key || string(kv.Key) >= end)
			if foreign || n < 0 || binary.BigEndian.Uint32(kv.Value[n:]) != ballastSum(kv.Key, kv.Value[:n]) {
				w.fail("a read of the ballast is corrupt: [%q, %q) has %.40q with %d bytes", key, end, kv.Key, len(kv.Value))
			}
		}
	})
}
