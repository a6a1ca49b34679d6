package rpc

import (
	"context"

	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// ReadIndexer returns the log position that a store must have applied to serve a linearizable read.
type ReadIndexer interface {
	Wait(ctx context.Context) (logid.ID, logid.Term, error)
}

// ReadIndexes is the ReadIndexer for client reads. While there is no leader, the rules of Quorum apply.
type ReadIndexes struct {
	indexer ReadIndexer
	quorum  *Quorum
}

// NewReadIndexes returns a ReadIndexes that gets its read indexes from indexer.
func NewReadIndexes(indexer ReadIndexer, q *Quorum) *ReadIndexes {
	return &ReadIndexes{indexer: indexer, quorum: q}
}

// Wait implements ReadIndexer.
func (r *ReadIndexes) Wait(ctx context.Context) (logid.ID, logid.Term, error) {
	defer request.Of(ctx).Lap(request.ReadIndex)
	err := r.quorum.AwaitLeader(ctx)
	if err != nil {
		return logid.ID{}, 0, err
	}
	return r.indexer.Wait(ctx)
}
