package store_test

import (
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/lib/receive"
	"github.com/quartet-kv/quartet/services/store"
)

// largeResults is a store that serves each read only as a scan.
type largeResults struct {
	alive
	scans chan *storepb.ScanRequest
}

func (largeResults) Read(stream storepb.Store_ReadServer) error {
	return receive.Each(stream, func(b *storepb.ReadBatch) error {
		return stream.Send(&storepb.ReadResults{Results: []*storepb.ReadResult{{Id: b.Reads[0].Id, Large: true}}})
	})
}

func (s largeResults) Scan(request *storepb.ScanRequest, stream storepb.Store_ScanServer) error {
	s.scans <- request
	return stream.Send(&storepb.ScanChunk{Last: true})
}

// The scan may go to another store than the read.
func TestScanOfALargeResultKeepsTheFloor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEchoes(t, store.ReaderConfig{})
		scans := make(chan *storepb.ScanRequest, 1)
		for id, s := range e.stores {
			s.server.Stop()
			s.server = e.fabric.Server(address(id))
			storepb.RegisterStoreServer(s.server, largeResults{scans: scans})
		}
		at := logid.ID{Epoch: 1, Index: 40, Term: 5, Leadership: 7}
		floor := store.FloorAt(at, 9)
		_, err := e.reader.Read(t.Context(), &storepb.ReadRequest{Kind: storepb.ReadRequest_LEASE}, floor)
		if err != nil || floor.Position() != at {
			t.Fatalf("floor %+v, error %v", floor, err)
		}
		got := <-scans
		want := &storepb.ScanRequest{Read: got.Read, Epoch: 1, MinIndex: 40, MinTerm: 5, MinLeadership: 7, MinRevision: 9}
		if !proto.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
