package simulation

import (
	"context"
	"errors"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/leased"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/stored"
)

// runDaemon runs the consensusd, the stored or the leased of a split member.
func (p *process) runDaemon(dialer dial.Dialer) error {
	service, err := p.openDaemon(slowDialer{dialer, p.machine.world})
	if err != nil {
		return err
	}
	defer p.serve(service.Register)()
	return service.Run(p.running)
}

// openDaemon opens the machine's daemon with its part of the member's configuration.
func (p *process) openDaemon(dialer dial.Dialer) (daemon.Service, error) {
	m, c := p.machine, p.memberConfig()
	ticks, metrics := pausingClock{clock.Real(), m}, prometheus.NewRegistry()
	for _, other := range without(p.listed, m.member) {
		c.Lease.Seeds = append(c.Lease.Seeds, other.peerAddress())
	}
	switch m.runs {
	case runsConsensusd:
		return consensusd.New(c.Consensus, consensusd.Deps{Log: p.log, Metrics: metrics, Dialer: dialer, FS: p.disk, Clock: ticks})
	case runsStored:
		deps := stored.Deps{Log: p.log, Metrics: metrics, Dialer: dialer, FS: p.disk, Clock: ticks}
		if m.world.settings.Bus {
			deps.Bus = p
		}
		wrong := m.miswired.Load()
		if wrong != nil {
			c.Store.MemberConsensus = []string{wrong.peerAddress()}
		}
		if m.world.settings.StoresFailOver {
			c.Store.MemberConsensus = append(c.Store.MemberConsensus, c.Lease.Seeds...)
		}
		return stored.New(c.Store, deps)
	default:
		return leased.New(c.Lease, leased.Deps{Log: p.log, Metrics: metrics, Dialer: dialer, Clock: ticks})
	}
}

// daemonsReady returns an error unless the consensusd of a split member votes and has a leader, and its store serves.
// The member's gateway learns of their state only after a delay.
func (w *world) daemonsReady(ctx context.Context, m *machine) error {
	before, statusErr := w.status(ctx, m)
	indexErr := w.confirmLeader(ctx, m)
	store, storeErr := w.storeStatus(ctx, m)
	err := errors.Join(statusErr, indexErr, storeErr)
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", m, err)
	case !votes(before) || store.Filling || store.Fenced != "" || store.Unconfirmed:
		return fmt.Errorf("%s does not vote, or its store does not serve", m)
	}
	return nil
}

// confirmLeader returns an error unless the member obtains a read index.
func (w *world) confirmLeader(ctx context.Context, m *machine) error {
	stream, err := consensuspb.NewReadIndexesClient(must(w.dialer.Dial(m.peerAddress(), dial.Control))).Stream(ctx)
	if err != nil {
		return err
	}
	_ = stream.Send(&consensuspb.ReadIndexRequest{}) // Recv returns the error
	_, err = stream.Recv()
	return err
}
