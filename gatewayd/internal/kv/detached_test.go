package kv

import (
	"context"
	"testing"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

type noQuorum struct{}

func (noQuorum) View() cluster.View       { return cluster.View{} }
func (noQuorum) Changed() <-chan struct{} { return nil }

func (noQuorum) Wait(context.Context) (logid.ID, logid.Term, error) {
	return logid.ID{}, 0, context.DeadlineExceeded
}

func TestDetachedGatewayServesOnlySerializableReads(t *testing.T) {
	s := &Server{Deps: Deps{Edge: rpc.New(rpc.Config{Directory: noQuorum{}, StaleTolerable: func() bool { return true }}), Index: noQuorum{}}}
	s.Edge.Floor.Raise(9, 1)
	for _, serializable := range []bool{false, true} {
		floor, err := s.floor(t.Context(), serializable)
		if (err == nil) != serializable || floor.Revision != 0 {
			t.Errorf("serializable=%t: got %v, %v", serializable, floor, err)
		}
	}
}
