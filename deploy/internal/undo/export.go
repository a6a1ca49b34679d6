package undo

import (
	"cmp"
	"context"
	"io"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/keyfile"
)

// exportChunkBytes is the output that Export collects for one write.
const exportChunkBytes = 16 << 10

// Exported counts the keys and bytes that Export has written, and the keys with a lease that it has left out.
type Exported struct{ Keys, Bytes, Leased int64 }

// Export writes the keys of a prefix at one revision to out. An empty prefix selects all keys. It writes whole lines,
// also if it fails. But each write before the last ends within a key, so a kill between two writes leaves an invalid file.
func Export(ctx context.Context, client *clientv3.Client, prefix string, out io.Writer) (n Exported, err error) {
	var pending []byte
	keys := cursor{client: client, from: cmp.Or(prefix, "\x00"), end: clientv3.GetPrefixRangeEnd(prefix), limit: 1, pinned: true}
	err = keys.each(ctx, func(kv *mvccpb.KeyValue) error {
		if kv.Lease != 0 {
			n.Leased++
			return nil
		}
		start := len(pending)
		pending = keyfile.Append(pending, keyfile.Entry{Key: string(kv.Key), Value: string(kv.Value)})
		n.Keys++
		n.Bytes += int64(len(pending) - start)
		if start < exportChunkBytes {
			return nil
		}
		written, err := out.Write(pending[:start+1])
		pending = append(pending[:0], pending[written:]...)
		return err
	})
	_, writeErr := out.Write(pending)
	return n, cmp.Or(err, writeErr)
}
