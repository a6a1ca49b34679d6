package store

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/storepb"
)

func TestBatchWaitsForTheHighestFloorOfOneEpoch(t *testing.T) {
	var a lane
	read := &storepb.ReadRequest{}
	for _, floor := range []Floor{
		{Epoch: 1, Index: 10, Term: 4, Leadership: 8, Revision: 1},
		{Epoch: 1, Index: 40, Term: 5, Leadership: 7, Revision: 2},
		{Epoch: 1, Index: 20, Term: 4, Leadership: 8, Revision: 9},
		{Epoch: 1, Index: 30, Term: 4, Leadership: 8, Revision: 3},
		{Epoch: 2, Index: 1, Term: 1},
	} {
		a.queue = append(a.queue, &question{request: read, floor: floor})
	}
	got := a.take(&ReaderConfig{BatchReadsMax: 100, BatchBytesMax: 1 << 20})
	want := &storepb.ReadBatch{Epoch: 1, MinIndex: 40, MinTerm: 5, MinLeadership: 7, MinRevision: 9, Reads: []*storepb.ReadRequest{read, read, read, read}}
	if !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
