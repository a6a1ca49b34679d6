package pods

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/bus"
)

// A batch with a single update compresses least.
func TestUpdateOfAPodIsSmallInTheChangeFeed(t *testing.T) {
	const updates = 2000
	const meanBytesMax = 7000
	total := 0
	for n := range updates {
		event := &buspb.Event{Key: []byte(Key(n)), Kv: Encode(n, 2), PrevKv: Encode(n, 1)}
		total += proto.Size(bus.Compress(&buspb.Batch{Revisions: []*buspb.Revision{{Events: []*buspb.Event{event}}}}))
	}
	if total/updates > meanBytesMax {
		t.Errorf("an update takes %d bytes, want at most %d", total/updates, meanBytesMax)
	}
}
