package consensusd_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// flood proposes on one stream until that is refused or everything is sent, and
// returns why it was refused.
func (m *member) flood(payloads, bytes int) error {
	ctx, cancel := context.WithCancel(m.cluster.ctx)
	defer cancel()
	stream, err := m.client().Propose(ctx)
	if err != nil {
		return err
	}
	if _, err := stream.Recv(); err != nil {
		return err
	}
	for range payloads {
		if stream.Send(&consensuspb.ProposeRequest{Payloads: [][]byte{make([]byte, bytes)}}) != nil {
			break // Recv says why
		}
	}
	_ = stream.CloseSend()
	if _, err = stream.Recv(); errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// TestFullLogsWaitForAQuorumOfStores: with real logs, small ones, and stores that
// apply and do not sync.
func TestFullLogsWaitForAQuorumOfStores(t *testing.T) {
	const payload = 64 << 10
	c := newCluster(t, 3, func(cfg *consensusd.Config) {
		cfg.LogBytesMax, cfg.LogLagBytes, cfg.LogTailBytes, cfg.UncommittedBytesMax = 8<<20, 2<<20, 1<<20, 1<<20
	})
	for _, m := range c.members {
		m.store.stuck.Store(true)
	}
	var had []uint64
	for _, m := range c.members {
		had = append(had, uint64(m.store.position().Index))
	}
	slices.Sort(had)
	c.eventually("proposals are refused", func() bool {
		return errors.Is(c.leader().flood(32, payload), errs.ErrTooManyRequests) && c.members[0].status().Last*payload > 7<<20
	})
	for _, m := range c.members {
		if first := m.status().First; first > had[1]+1 {
			t.Errorf("%s dropped entries up to %d, and a quorum of stores has %d", m.addr, first-1, had[1])
		}
	}
	// Two of three are a quorum, and the third one's member goes on without it.
	// The logs do not wait for the third store, so it may also fall behind them.
	c.members[2].store.doomed.Store(true)
	c.members[0].store.unstick()
	c.members[1].store.unstick()
	c.eventually("three times the cap is taken", func() bool {
		_ = c.leader().flood(8, payload) // a refusal is for a moment
		return c.members[2].status().Last*payload > 24<<20
	})
	if first := c.members[2].status().First; first == 1 {
		t.Error("the member whose store does not sync keeps everything")
	}
}
