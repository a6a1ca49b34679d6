package httpapi

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// probedPut records whether another large message could be decoded beside it.
type probedPut struct {
	put    etcdserverpb.PutRequest
	shared bool
}

func (p *probedPut) ProtoReflect() protoreflect.Message {
	p.shared = largeDecode.TryLock()
	if p.shared {
		largeDecode.Unlock()
	}
	return p.put.ProtoReflect()
}

func TestOnlyLargeMessagesAreDecodedOneAtATime(t *testing.T) {
	for size, shared := range map[int]bool{largeDecodeBytes / 2: true, largeDecodeBytes: false} {
		var got probedPut
		body := strings.NewReader(`{"unknown":1,"value":"` + strings.Repeat("a", size) + `"}`)
		err := bounded{bytesMax: 1 << 20, objectsMax: 1}.NewDecoder(body).Decode(&got)
		if err != nil || len(got.put.Value) != size/4*3 || got.shared != shared {
			t.Errorf("%d bytes of text: %d decoded, shared is %t, error %v", size, len(got.put.Value), got.shared, err)
		}
	}
}
