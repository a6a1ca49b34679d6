package simulation

import (
	"context"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// checkLessorsWithoutQuorum separates the members' consensusd from each other for less than an election timeout. No
// lessor may renew a lease in that time, because it cannot know whether another lessor has taken over.
func (o *operator) checkLessorsWithoutQuorum() {
	const ttl, cutLasts = 10, 300 * time.Millisecond
	members := machines(o.currentMembers())
	if len(members) < 2 {
		return
	}
	o.deadline = time.Now().Add(serviceWithin)
	client := o.newClient(members...)
	defer client.Close()
	var lease *clientv3.LeaseGrantResponse
	o.until("a keep-alive", func(ctx context.Context) (err error) {
		lease, err = client.Grant(ctx, ttl)
		if err == nil {
			_, err = client.KeepAliveOnce(ctx, lease.ID)
		}
		return err
	})
	o.journal.say("no member reaches another one")
	defer o.network.inject(linkFault{cut: true, matches: func(r route) bool { return members.has(r.from) && members.has(r.to) }})()
	ctx, cancel := context.WithTimeout(context.Background(), cutLasts)
	defer cancel()
	var running sync.WaitGroup
	for _, m := range members {
		running.Go(func() {
			local := o.newClient(m)
			defer local.Close()
			_, err := local.KeepAliveOnce(ctx, lease.ID)
			if err == nil {
				o.fail("%s has renewed a lease without a quorum", m)
			}
		})
	}
	running.Wait()
}
