package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
)

const (
	distantRoundTrip = 40 * time.Millisecond
	distantSyncDelay = 5 * time.Millisecond
	// Small requests arrive at distantRate per second. The callers are enough for a latency of several round trips.
	distantRate, distantCallers = 50, 20
	// rareGets is the number of serializable gets that have rareGetPause between them.
	rareGets, rareGetPause = 5, 700 * time.Millisecond
	// distantLargeCallers write values of floodPutBytes, each on its own connection.
	distantLargeCallers = 24
	// distantParts divides the scorecard's duration, because the scenario has many workloads with steady latencies.
	distantParts = 5
	distantKey   = "/distant"
)

func distanceFigures() (figures []score) {
	title := fmt.Sprintf("members %v apart, syncs %v slower", distantRoundTrip, distantSyncDelay)
	for _, workload := range []string{title, title + ", auth"} {
		for _, member := range []string{"the leader", "a follower"} {
			for _, request := range []string{"put", "linearizable get", "rare serializable get"} {
				figures = append(figures, score{workload: workload, measure: fmt.Sprintf("%s at %s, p50, ms", request, member)})
			}
		}
	}
	return append(figures, score{workload: title + ", auth", measure: "puts of 512 KiB per second, 24 clients", higherIsBetter: true})
}

// runDistanceScenario measures clients that are next to their member, first without auth and then with it.
func runDistanceScenario(ctx context.Context, t *trial) []float64 {
	_, leader, err := t.cluster.Leader(ctx)
	if err != nil {
		t.err = err
		return nil
	}
	followers := slices.DeleteFunc(t.cluster.Endpoints(), func(endpoint string) bool { return endpoint == leader })
	both := func(ctx context.Context) []float64 {
		return append(t.smallRequestsAt(ctx, leader), t.smallRequestsAt(ctx, followers[0])...)
	}
	open := both(ctx)
	ctx = t.enableAuth(ctx)
	authenticated := both(ctx)
	large := bench.Config{Conns: distantLargeCallers, Clients: distantLargeCallers, Duration: 2 * t.card.duration / distantParts}
	puts := t.runAt(ctx, &bench.Target{Endpoints: []string{leader}}, large, func(ctx context.Context, l *bench.Load, worker int) error {
		_, err := l.Client(worker).Put(ctx, fmt.Sprint(distantKey, worker), randomValue(floodPutBytes))
		return err
	})
	return slices.Concat(open, authenticated, []float64{bench.PerSecond(puts.Sample)})
}

// smallRequestsAt returns the median latencies of a put, a linearizable get and a rare serializable get.
func (t *trial) smallRequestsAt(ctx context.Context, endpoint string) (millis []float64) {
	steady := bench.Config{Conns: 1, Clients: distantCallers, Rate: distantRate, Duration: t.card.duration / distantParts}
	rare := bench.Config{Conns: 1, Clients: 1, Rate: 1 / rareGetPause.Seconds(), Total: rareGets}
	for _, w := range []struct {
		load bench.Config
		op   clientv3.Op
	}{
		{steady, clientv3.OpPut(distantKey, randomValue(podValueBytes))},
		{steady, clientv3.OpGet(distantKey)},
		{rare, clientv3.OpGet(distantKey, clientv3.WithSerializable())},
	} {
		r := t.runAt(ctx, &bench.Target{Endpoints: []string{endpoint}}, w.load, func(ctx context.Context, l *bench.Load, worker int) error {
			_, err := l.Client(worker).Do(ctx, w.op)
			return err
		})
		millis = append(millis, r.p50Millis())
	}
	return millis
}

// enableAuth enables auth, and returns a context whose requests carry a token of root.
func (t *trial) enableAuth(ctx context.Context) context.Context {
	const root = "root"
	password := fmt.Sprint(rand.Uint64())
	_, errRole := t.client.RoleAdd(ctx, root)
	_, errUser := t.client.UserAdd(ctx, root, password)
	_, errGrant := t.client.UserGrantRole(ctx, root, root)
	_, errEnable := t.client.AuthEnable(ctx)
	t.err = errors.Join(t.err, errRole, errUser, errGrant, errEnable)
	login, err := t.client.Authenticate(ctx, root, password)
	if err != nil {
		t.err = errors.Join(t.err, err)
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, login.Token)
}
