package store_test

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/store"
)

const pieceBytes = 8000

// recycledPieces is a store that sends a large result in buffers of the ChunkPool.
type recycledPieces struct {
	largeResults
	body []byte
}

func (s recycledPieces) Scan(_ *storepb.ScanRequest, stream storepb.Store_ScanServer) error {
	for rest := s.body; len(rest) > 0; rest = rest[pieceBytes:] {
		piece := *store.ChunkPool{}.Get(pieceBytes)
		copy(piece, rest)
		err := stream.Send(&storepb.ScanChunk{Kvs: piece})
		if err != nil {
			return err
		}
	}
	return stream.Send(&storepb.ScanChunk{Last: true})
}

func TestLargeResultIsJoinedFromRecycledPieces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		want := bytes.Repeat([]byte("abc"), pieceBytes)
		e := newEchoes(t, store.ReaderConfig{})
		for id, s := range e.stores {
			s.server.Stop()
			s.server = e.fabric.Server(address(id))
			storepb.RegisterStoreServer(s.server, recycledPieces{body: want})
		}
		got, err := e.reader.Read(t.Context(), &storepb.ReadRequest{Kind: storepb.ReadRequest_LEASE}, store.Floor{})
		if err != nil || !bytes.Equal(got.Body, want) {
			t.Errorf("the result differs from that of the store: %v", err)
		}
	})
}

func TestKeysOfALeaseNeedMemory(t *testing.T) {
	for kind, want := range map[storepb.ReadRequest_Kind]error{storepb.ReadRequest_LEASE: errs.ErrAnswerTooLarge, storepb.ReadRequest_AUTH: nil} {
		synctest.Test(t, func(t *testing.T) {
			e := newEchoes(t, store.ReaderConfig{MemoryLimit: 1 << 20}) // the process exceeds that
			for id, s := range e.stores {
				s.server.Stop()
				s.server = e.fabric.Server(address(id))
				storepb.RegisterStoreServer(s.server, recycledPieces{body: make([]byte, 3*pieceBytes)})
			}
			_, err := e.reader.Read(t.Context(), &storepb.ReadRequest{Kind: kind}, store.Floor{})
			if !errors.Is(err, want) {
				t.Errorf("%v: got %v, want %v", kind, err, want)
			}
		})
	}
}
