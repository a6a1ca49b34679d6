package overload

import (
	"context"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// startBystander starts a client with a new connection, which puts, gets and renews a lease in rounds. It returns after
// the first round. The returned function stops the bystander after one more round.
func (r *run) startBystander(name string, background *sync.WaitGroup) (stop func()) {
	c := r.newGRPCClient()
	var lease pb.LeaseGrantResponse
	round := func() error {
		ctx, cancel := context.WithTimeout(r.ctx, patience)
		defer cancel()
		if lease.ID == 0 {
			err := call(ctx, c, leaseGrant.with(&pb.LeaseGrantRequest{TTL: int64(patience.Seconds())}), &lease)
			if err != nil {
				return fmt.Errorf("grant: %w", err)
			}
		}
		for _, req := range []request{smallPut, smallGet} {
			err := call(ctx, c, req, nil)
			if err != nil {
				return fmt.Errorf("%s: %w", req.name, err)
			}
		}
		var renewed pb.LeaseKeepAliveResponse
		err := call(ctx, c, keepAlive.with(&pb.LeaseKeepAliveRequest{ID: lease.ID}), &renewed)
		if err != nil {
			return fmt.Errorf("keep-alive: %w", err)
		}
		if renewed.TTL <= 0 {
			return fmt.Errorf("lease %x has expired", lease.ID)
		}
		return nil
	}
	succeeds := func() bool {
		err := round()
		// After an outage, a leader can change once more.
		for end := time.Now().Add(patience); err != nil && r.row.outage && isOutage(err) && time.Now().Before(end); {
			err = round()
		}
		if err != nil && r.ctx.Err() == nil {
			r.count(fmt.Sprintf("error of %s: %v", name, err))
		}
		return err == nil
	}
	if !succeeds() {
		return func() {}
	}
	ctx, cancel := context.WithCancel(r.ctx)
	done := make(chan struct{})
	background.Go(func() {
		defer close(done)
		for again := true; again; {
			again = pause(ctx, 100*time.Millisecond)
			again = succeeds() && again
		}
	})
	return func() { cancel(); <-done }
}

// checkRecovery checks that a new watcher gets a large put. The server may refuse both until it has noticed the end of
// the load.
func (r *run) checkRecovery() {
	c := r.newGRPCClient()
	key := []byte("recovery")
	r.eventually("a watch and a large put after the load", func(ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		receive, err := c.open(ctx, watch.with(create(key, 0)))
		if err != nil {
			return err
		}
		_, err = receiveEvents(receive)
		if err != nil {
			return err
		}
		err = call(ctx, c, put.with(&pb.PutRequest{Key: key, Value: value(1e6)}), nil)
		if err != nil {
			return err
		}
		events, err := receiveEvents(receive)
		if err == nil && (len(events) == 0 || len(events[0].Kv.Value) != 1e6) {
			return fmt.Errorf("the watcher got %d events, but not the put", len(events))
		}
		return err
	}, isRefusal)
}
