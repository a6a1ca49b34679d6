package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// loseMinority disables a minority of the members, one after another. The faults do not end until each of the other
// members serves and has finished its repairs. One of those often needs a copy of a store.
func (o *operator) loseMinority() {
	members := o.shuffled()
	tolerated := (len(members) - 1) / 2
	if tolerated == 0 || slices.ContainsFunc(members, func(m *machine) bool { return m.corrupted != 0 }) {
		return
	}
	o.waitIntact()
	count := pick(o.r, 1, tolerated, tolerated, tolerated)
	lost, rest := members[:count], members[count:]
	o.journal.say("%v fail until %v serve", lost, rest)
	release := func() {}
	if o.r.IntN(4) > 0 {
		o.journal.say("%s: falls behind", rest[0])
		release = rest[0].daemons.holdDown()
	}
	n := &nemesis{o.world, rand.New(rand.NewPCG(o.r.Uint64(), 0))}
	defer machines(lost).apply(func(m *machine) func() {
		defer o.outrunLogs()
		return n.disable(m)
	})()
	if o.r.IntN(2) == 0 {
		o.journal.say("%v restart", rest)
		daemonsOf(rest).kill()
	}
	o.journal.say("%v must serve", rest)
	release()
	o.deadline = time.Now().Add(faultsLast + serviceWithin)
	o.waitServing(rest)
	if count < tolerated { // the others are a quorum even without one more member
		o.wipeMember(rest[0])
		o.waitServing(rest)
	}
}

// disable starts a fault of the whole member or of one daemon. It returns the function that ends the fault.
func (n *nemesis) disable(m *machine) func() {
	targets := pick(n.r, m.daemons, machines{m}, machines{m.anyDaemon(n.r)})
	fault := pick(n.r, n.kill, n.kill, n.kill, n.cutPower, n.pause, n.cutOff, n.cutOneWay, n.stallDisk, n.hangCalls, n.hangCalls)
	return targets.apply(func(target *machine) func() {
		target.disabled.Store(true)
		undo := fault(target)
		return func() {
			undo()
			target.disabled.Store(false)
		}
	})
}

// waitServing waits until each of the members is ready, and has served a write, a keep-alive and a watch.
func (o *operator) waitServing(members []*machine) {
	for _, m := range members {
		client := o.newClient(m)
		o.until(fmt.Sprintf("service at %s beside a failed minority", m), func(ctx context.Context) error {
			err := useServices(ctx, client)
			if errors.Is(err, rpctypes.ErrNoSpace) { // a failed member cannot clear its alarm
				_, _ = client.AlarmDisarm(ctx, &clientv3.AlarmMember{}) // the next attempt shows the result
			}
			return err
		})
		_ = client.Close() // the error is that of a canceled context
	}
	o.waitReady(members)
}

// useServices makes requests that need all four daemons.
func useServices(ctx context.Context, client *clientv3.Client) error {
	const key, ttl = "outage", 10
	lease, err := client.Grant(ctx, ttl)
	if err != nil {
		return fmt.Errorf("grant: %w", err)
	}
	put, err := client.Put(ctx, key, "", clientv3.WithLease(lease.ID))
	if err != nil {
		return fmt.Errorf("put: %w", err)
	}
	_, err = client.KeepAliveOnce(ctx, lease.ID)
	if err != nil {
		return fmt.Errorf("keep-alive: %w", err)
	}
	watched := <-client.Watch(ctx, key, clientv3.WithRev(put.Header.Revision))
	if len(watched.Events) == 0 {
		return errors.Join(errors.New("the watch has no event"), watched.Err())
	}
	return nil
}
