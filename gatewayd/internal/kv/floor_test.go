package kv

import (
	"context"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// fixedIndex returns the same read index for each read.
type fixedIndex logid.ID

func (f fixedIndex) Wait(context.Context) (logid.ID, logid.Term, error) {
	return logid.ID(f), f.Term, nil
}

func TestDetachedGatewayDropsOnlyTheFloorOfSerializableReads(t *testing.T) {
	edge := rpc.New(rpc.Config{
		Directory: cluster.New(cluster.Config{}), StaleTolerable: func() bool { return true },
		RequestTimeout: time.Second, ElectionTimeout: time.Second, Metrics: rpc.NewMetrics(nil, false),
	})
	edge.Answer(9, 0, nil) // raises the gateway's minimum revision
	at := logid.ID{Epoch: 1, Index: 40, Term: 5}
	s := New(Config{}, Deps{Edge: edge, Index: fixedIndex(at)})
	for serializable, want := range map[bool]store.Floor{true: {}, false: store.FloorAt(at, 9)} {
		got, err := s.floor(t.Context(), serializable)
		if err != nil || got != want {
			t.Errorf("serializable %t: got %+v and %v, want %+v", serializable, got, err, want)
		}
	}
}
