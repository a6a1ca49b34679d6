package read

import (
	"context"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
)

// discardingStream is a stream that drops its chunks.
type discardingStream[Chunk any] struct {
	grpc.ServerStream
	ctx context.Context
}

func (s discardingStream[Chunk]) Context() context.Context { return s.ctx }
func (discardingStream[Chunk]) Send(*Chunk) error          { return nil }

// startReads starts a small read and a scan that both need a view. Both results arrive on the stream.
func (r *remoteStream) startReads(v *mvcc.View) {
	body, err := proto.Marshal(getShort)
	must(r.t, err)
	at := v.At()
	epoch := uint64(at.Epoch)
	index := uint64(at.Index)
	term := uint64(at.Term)
	r.server.metrics.Scans = r.server.metrics.Reads
	r.batches <- &storepb.ReadBatch{
		Epoch: epoch, MinIndex: index, MinTerm: term, MinLeadership: at.Leadership, MinRevision: v.Revision,
		Reads: []*storepb.ReadRequest{{Id: 1, Kind: storepb.ReadRequest_RANGE, Body: body}},
	}
	scan := &storepb.ScanRequest{Epoch: epoch, MinIndex: index, MinTerm: term, MinLeadership: at.Leadership, MinRevision: v.Revision, Range: body}
	go func() {
		result := &storepb.ReadResult{Id: 2}
		err := r.server.Scan(scan, discardingStream[storepb.ScanChunk]{ctx: r.t.Context()})
		if err != nil {
			result.Error = errs.Text(err)
		}
		r.results <- result
	}()
}

func TestReadsAndScansWaitForEachPartOfTheirPosition(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*mvcc.View)
		refused bool
	}{
		"earlier index":    {change: func(v *mvcc.View) { v.Log.Index-- }},
		"earlier term":     {change: func(v *mvcc.View) { v.Log.Term-- }},
		"earlier epoch":    {change: func(v *mvcc.View) { v.Log.Epoch-- }},
		"earlier revision": {change: func(v *mvcc.View) { v.Revision-- }},
		"unconfirmed":      {change: func(v *mvcc.View) { v.Unconfirmed = true }},
		"later epoch":      {change: func(v *mvcc.View) { v.Log.Epoch++ }, refused: true},
		"other leadership": {change: func(v *mvcc.View) { v.Lineage = logid.Lineage{}.Append(1, 5, 8).Append(40, 5, 8) }, refused: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := openStream(t, 1)
			needed := *r.server.state.View()
			needed.Log = logid.ID{Epoch: 2, Index: 40, Term: 5}
			needed.Lineage = logid.Lineage{}.Append(1, 5, 7).Append(40, 5, 7)
			present := needed
			c.change(&present)
			r.server.state.Publish(present)
			r.startReads(&needed)
			results := r.receive()
			want := errs.Text(errs.ErrNotReady)
			if !c.refused {
				if len(results) > 0 {
					t.Fatalf("%s: got %v before the store had the position", name, results)
				}
				r.server.state.Publish(needed)
				results = r.receive()
				want = ""
			}
			if len(r.send(getShort)) != 1 {
				t.Errorf("%s: the stream serves no further read", name)
			}
			if len(results) != 2 || results[0].Error != want || results[1].Error != want {
				t.Errorf("%s: got %v, want two results with the error %q", name, results, want)
			}
		})
	}
}

func TestHistoryWaitsForItsRevisions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStream(t, 1).server
		s.metrics.Histories = s.metrics.Reads
		next := s.state.View().Revision + 1
		for _, request := range []*storepb.HistoryRequest{{Key: getShort.Key, MinRevision: next}, {Key: getShort.Key, To: next}} {
			ended := make(chan error, 1)
			go func() { ended <- s.History(request, discardingStream[storepb.HistoryChunk]{ctx: t.Context()}) }()
			synctest.Wait()
			if len(ended) > 0 {
				t.Errorf("the request %v did not wait, and returned %v", request, <-ended)
			}
		}
	})
}

func TestHistoryIncludesItsLastRevision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStream(t, 1).server
		s.metrics.Histories = s.metrics.Reads
		last := s.state.View().Revision
		revisions := 0
		request := &storepb.HistoryRequest{Key: listLong.Key, RangeEnd: listLong.RangeEnd, From: last, To: last}
		must(t, s.History(request, chunks{each: func(c *storepb.HistoryChunk) { revisions += len(c.Revisions) }}))
		if revisions != 1 {
			t.Errorf("got %d revisions, want 1", revisions)
		}
	})
}
