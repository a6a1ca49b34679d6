package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

const (
	// leasesMax are shown, each with leaseKeysMax of its keys.
	leasesMax    = 20
	leaseKeysMax = 3
	// leasesSortedMax bounds what a look at the page costs: the API lists all leases or
	// none, and the lessor renews none while it sorts them.
	leasesSortedMax = 50_000
	leasesTimeout   = 30 * time.Second
)

type leaseState struct {
	ID             string // in hex
	TTL, Remaining int64  // seconds
	Keys           []string
	RawKeys        [][]byte // the exact bytes of Keys
	KeyCount       int
}

type leasePage struct {
	Leases []leaseState
	Count  int
}

// leases returns the leases that expire first. It requires the role root.
// The details of these leases are requested together, so they share read indexes and messages to the store.
func (c *Console) leases(ctx context.Context, _ *http.Request) (leasePage, error) {
	now, err := gatewaypb.NewOverviewClient(c.Conn).Get(ctx, &gatewaypb.GetRequest{AllowStale: true})
	if err != nil {
		return leasePage{}, err
	}
	if slices.ContainsFunc(now.Outages, func(o *gatewaypb.Outage) bool { return o.Process == "leased" }) {
		return leasePage{}, errors.New("the cluster has no primary lessor, so leases and locks no longer expire")
	}
	if now.Leases > leasesSortedMax {
		return leasePage{}, fmt.Errorf("the console cannot list more than %d leases; use etcdctl lease list", leasesSortedMax)
	}
	client := etcdserverpb.NewLeaseClient(c.Conn)
	list, err := client.LeaseLeases(ctx, &etcdserverpb.LeaseLeasesRequest{})
	if err != nil {
		return leasePage{}, err
	}
	details := make([]*etcdserverpb.LeaseTimeToLiveResponse, min(len(list.Leases), leasesMax))
	var calls errgroup.Group
	for i := range details {
		calls.Go(func() (err error) {
			details[i], err = client.LeaseTimeToLive(ctx, &etcdserverpb.LeaseTimeToLiveRequest{ID: list.Leases[i].ID, Keys: true})
			return err
		})
	}
	err = calls.Wait()
	if err != nil {
		return leasePage{}, err
	}
	p := leasePage{Leases: []leaseState{}, Count: len(list.Leases)}
	for _, resp := range details {
		if resp.TTL < 0 { // the lease has ended since it was listed
			p.Count--
			continue
		}
		p.Leases = append(p.Leases, shownLease(resp))
	}
	return p, nil
}

func shownLease(r *etcdserverpb.LeaseTimeToLiveResponse) leaseState {
	l := leaseState{ID: strconv.FormatInt(r.ID, 16), TTL: r.GrantedTTL, Remaining: r.TTL, Keys: []string{}, KeyCount: len(r.Keys)}
	for _, key := range r.Keys[:min(len(r.Keys), leaseKeysMax)] {
		l.Keys = append(l.Keys, shown(&mvccpb.KeyValue{Key: key}).Key)
		l.RawKeys = append(l.RawKeys, key)
	}
	return l
}
