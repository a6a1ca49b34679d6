package shed

import (
	"context"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
)

// The cost of a stream is its number of watchers, but at least streamCost. A stream whose client must log in again costs
// at least loginCost, because each login computes a password hash.
const (
	costMax    = 4000
	streamCost = 10
	loginCost  = 250
)

// ExaminedMax limits the streams that a service examines in one round.
const ExaminedMax = 2000

// Quota limits the streams that move in one round. A stream's load is its number of watchers, or 1 for keep-alives.
type Quota struct {
	// streams and excess are hard limits. The first stream may exceed the limit of the cost, and half of the excess.
	streams int
	excess  int64

	taken      int
	load, cost int64
}

// Unlimited returns a Quota that limits only the cost.
func Unlimited() *Quota { return &Quota{streams: costMax, excess: 1 << 62} }

// Take counts the stream of ctx against the quota, and reports false if it does not fit.
func (q *Quota) Take(ctx context.Context, load int64) bool {
	cost := max(load, streamCost)
	if rpc.HasToken(ctx) {
		cost = max(cost, loginCost)
	}
	if q.taken == q.streams || load > q.excess || q.taken > 0 && (q.load+load > q.excess/2 || q.cost+cost > costMax) {
		return false
	}
	q.taken, q.load, q.cost = q.taken+1, q.load+load, q.cost+cost
	return true
}
