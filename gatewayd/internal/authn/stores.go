package authn

import (
	"context"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// AllStores implements Stores with the stores of all members.
type AllStores struct{ Directory *cluster.Directory }

// Exchange implements Stores.
func (a AllStores) Exchange(ctx context.Context, tokens *storepb.TokenExpiries) <-chan *storepb.TokenExpiries {
	members := a.Directory.View().Members
	responses := make(chan *storepb.TokenExpiries, len(members))
	var calls sync.WaitGroup
	for _, m := range members {
		calls.Go(func() {
			if known, err := a.exchange(ctx, m.Id, tokens); err == nil {
				responses <- known
			}
		})
	}
	go func() { calls.Wait(); close(responses) }()
	return responses
}

// exchange sends expiries to one store, and returns those that the store knows.
func (a AllStores) exchange(ctx context.Context, member uint64, tokens *storepb.TokenExpiries) (*storepb.TokenExpiries, error) {
	body, err := proto.Marshal(tokens)
	if err != nil {
		return nil, err
	}
	client, err := a.Directory.Store(member)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	reads, err := client.Read(ctx)
	if err != nil {
		return nil, err
	}
	if err := reads.Send(&storepb.ReadBatch{Reads: []*storepb.ReadRequest{{Kind: storepb.ReadRequest_TOKENS, Body: body}}}); err != nil {
		return nil, err
	}
	response, err := reads.Recv()
	known := &storepb.TokenExpiries{}
	if err != nil || len(response.Results) == 0 {
		return known, err
	}
	return known, proto.Unmarshal(response.Results[0].Body, known)
}
