package undo

import (
	"cmp"
	"context"
	"io"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/keyfile"
)

// Exported counts the keys and bytes that Export has written, and the keys with a lease that it has left out.
type Exported struct{ Keys, Bytes, Leased int64 }

// Export writes the keys of a prefix at one revision to out, with one call for each key. An empty prefix selects all keys.
func Export(ctx context.Context, client *clientv3.Client, prefix string, out io.Writer) (n Exported, err error) {
	var lines []byte
	keys := cursor{client: client, from: cmp.Or(prefix, "\x00"), end: clientv3.GetPrefixRangeEnd(prefix), limit: 1, pinned: true}
	err = keys.each(ctx, func(kv *mvccpb.KeyValue) error {
		if kv.Lease != 0 {
			n.Leased++
			return nil
		}
		lines = keyfile.Append(lines[:0], keyfile.Entry{Key: string(kv.Key), Value: string(kv.Value)})
		n.Keys++
		n.Bytes += int64(len(lines))
		_, err := out.Write(lines)
		return err
	})
	return n, err
}
