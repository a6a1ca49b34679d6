package read

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

func TestEventsJoinsTheChunksOfARevision(t *testing.T) {
	s := newRecorded(t, rowstoretest.Memory(t).WithDefaultSizes())
	var puts []*logpb.Command
	for i := range row.HistoryChangesMax + 10 {
		puts = append(puts, storetest.Put(fmt.Sprintf("k%05d", i), strings.Repeat("v", 600)))
	}
	s.apply(puts...)
	must(t, s.Checkpoint())
	s.apply(storetest.Delete("k", "l"))
	s.apply(storetest.Put("k", "last"))
	got, err := NewServer(s.State, 1<<30, slog.New(slog.DiscardHandler), Metrics{}).Events(t.Context(), 1, s.View().Revision)
	must(t, err)
	if !proto.Equal(&buspb.Batch{Revisions: got}, &buspb.Batch{Revisions: s.events}) {
		t.Errorf("the %d revisions differ from the %d that were published", len(got), len(s.events))
	}
}

func TestEventsFailsOnceAPreviousValueIsPurged(t *testing.T) {
	const compact = 100
	s := newRecorded(t, rowstoretest.Memory(t))
	s.churn(2*compact, 100)
	s.compact(compact)
	server := NewServer(s.State, 1<<30, slog.New(slog.DiscardHandler), Metrics{})
	_, err := server.Events(t.Context(), compact, s.View().Revision)
	must(t, err)
	_, err = server.Events(t.Context(), compact-1, s.View().Revision)
	if !errors.Is(err, rpctypes.ErrGRPCCompacted) {
		t.Errorf("the events from the compact revision on were read: %v", err)
	}
}
