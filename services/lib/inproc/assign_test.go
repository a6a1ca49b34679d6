package inproc

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/storepb"
)

func TestReceivedBytesKeepTheirCapacity(t *testing.T) {
	sent, received := &storepb.ScanChunk{Kvs: make([]byte, 3, 100), Last: true}, &storepb.ScanChunk{}
	if err := assign(received, sent); err != nil || !proto.Equal(received, sent) || cap(received.Kvs) != 100 {
		t.Errorf("received %v with capacity %d, error %v", received, cap(received.Kvs), err)
	}
}
