package keysync

import (
	"bufio"
	"cmp"
	"context"
	"io"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/keyfile"
)

// exportChunkBytes is the output that Export collects for one write.
const exportChunkBytes = 16 << 10

// Exported counts the keys that Export has written, and the keys with a lease that it has left out. Size is the
// [keyfile.Size] of the output.
type Exported struct{ Keys, Size, Leased int64 }

// Export writes the keys of a prefix at one revision to out. An empty prefix selects all keys. The output begins with
// keyfile.Begin, and ends with keyfile.End only if it has all keys. After a failed read, it ends with a whole line.
func Export(ctx context.Context, client *clientv3.Client, prefix string, out io.Writer) (n Exported, err error) {
	buffered := bufio.NewWriterSize(out, exportChunkBytes)
	write := func(lines []byte) error {
		n.Size += int64(keyfile.Size(lines))
		_, err := buffered.Write(lines)
		return err
	}
	_ = write([]byte(keyfile.Begin + "\n")) // Flush returns the first error
	keys := cursor{client: client, from: cmp.Or(prefix, "\x00"), end: clientv3.GetPrefixRangeEnd(prefix), limit: 1, pinned: true}
	err = keys.each(ctx, func(kv *mvccpb.KeyValue) error {
		if kv.Lease != 0 {
			n.Leased++
			return nil
		}
		n.Keys++
		return write(keyfile.Append(buffered.AvailableBuffer(), keyfile.Entry{Key: string(kv.Key), Value: string(kv.Value)}))
	})
	if err == nil {
		err = write([]byte(keyfile.End + "\n"))
	}
	return n, cmp.Or(err, buffered.Flush())
}
