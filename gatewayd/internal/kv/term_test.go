package kv

import (
	"testing"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

func TestReadIndexConfirmsTheCallersEpochAndRaisesTheTerm(t *testing.T) {
	edge := rpc.New(rpc.Config{Directory: cluster.New(cluster.Config{})})
	s := New(Config{}, Deps{Edge: edge, Index: fixedIndex{Epoch: 2, Index: 40, Term: 5}})
	_, err := s.floor(auth.WithCaller(t.Context(), auth.Caller{User: "alice", Revision: 3, Epoch: 2}), false)
	term := edge.Header(1, 0).RaftTerm
	if err != nil || term != 5 {
		t.Errorf("got the term %d and %v", term, err)
	}
}
