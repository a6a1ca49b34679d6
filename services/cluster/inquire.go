package cluster

import (
	"context"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

// Inquire asks the consensusd at a member's address why it has no usable log.
func (d *Directory) Inquire(ctx context.Context, member uint64) (*consensuspb.InquireResponse, error) {
	conn, err := d.dial(member, dial.Control, (*consensuspb.Member).GetConsensusAddress)
	if err != nil {
		return nil, err
	}
	return consensuspb.NewRecoveryClient(conn).Inquire(ctx, &consensuspb.InquireRequest{})
}
