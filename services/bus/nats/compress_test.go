package nats

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/bus/bustest"
)

func TestCorruptBatchAndFullQueueAreLapses(t *testing.T) {
	const size = 1 << 20
	want := bustest.Batch(1)
	want.Revisions[0].Events[0].Kv = make([]byte, size)
	compressed := bus.Compress(want)
	valid, _ := proto.Marshal(compressed)
	compressed.Compressed[len(compressed.Compressed)/2]++
	corrupt, _ := proto.Marshal(compressed)

	b := &Bus{log: slog.New(slog.DiscardHandler)}
	q := bus.NewQueue(bus.QueueLimits{BytesMax: 2 * size}, nil)
	for _, data := range [][]byte{corrupt, valid, valid} { // the queue has no room for the last one
		b.hear(q, data)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for i, wantErr := range []error{bus.ErrLapsed, nil, bus.ErrLapsed, context.Canceled} {
		got, err := q.Recv(ctx)
		if !errors.Is(err, wantErr) || (err == nil && !proto.Equal(got, want)) {
			t.Errorf("call %d: got %d bytes and %v, want %v", i, proto.Size(got), err, wantErr)
		}
	}
}
