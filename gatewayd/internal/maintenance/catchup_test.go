package maintenance

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

const (
	never          = time.Hour
	requestTimeout = 7 * time.Second
	commitIndex    = 9
)

// laggingCluster has committed an entry that creates no revision. Its times count from start.
type laggingCluster struct {
	Directory
	storepb.StoreClient
	start               time.Time
	applied, leaderLost time.Duration
	noQuorum            bool
	fenced              string
}

func (c *laggingCluster) View() cluster.View {
	return cluster.View{Leader: 1, Members: []cluster.Member{{Member: &consensuspb.Member{Id: 1}, Reachable: time.Since(c.start) < c.leaderLost}}}
}

func (c *laggingCluster) Changed() <-chan struct{} { return nil }

func (c *laggingCluster) Store(uint64) (storepb.StoreClient, error) { return c, nil }

func (c *laggingCluster) GetStatus(context.Context, *storepb.GetStatusRequest, ...grpc.CallOption) (*storepb.Status, error) {
	status := &storepb.Status{Revision: 1, Applied: &logpb.LogID{Epoch: 1, Index: commitIndex}, Fenced: c.fenced}
	if time.Since(c.start) < c.applied {
		status.Applied.Index--
	}
	return status, nil
}

func (c *laggingCluster) Wait(ctx context.Context) (logid.ID, logid.Term, error) {
	if c.noQuorum {
		<-ctx.Done()
		return logid.ID{}, 0, ctx.Err()
	}
	return logid.ID{Epoch: 1, Index: commitIndex}, 1, nil
}

func TestCatchUpWaitsForEntriesWithoutRevision(t *testing.T) {
	for name, c := range map[string]struct {
		cluster       laggingCluster
		requireLeader bool
		wantWait      time.Duration
		wantErr       bool
	}{
		"current store":              {cluster: laggingCluster{leaderLost: never}},
		"lagging store":              {cluster: laggingCluster{applied: time.Second, leaderLost: never}, wantWait: time.Second},
		"stuck store":                {cluster: laggingCluster{applied: never, leaderLost: never}, wantWait: requestTimeout, wantErr: true},
		"fenced store":               {cluster: laggingCluster{applied: never, leaderLost: never, fenced: "corrupt"}, wantErr: true},
		"no leader":                  {cluster: laggingCluster{applied: never, noQuorum: true}},
		"required leader steps down": {cluster: laggingCluster{applied: never, leaderLost: askMax / 2, noQuorum: true}, requireLeader: true, wantWait: askMax + readIndexPause, wantErr: true},
		"leader steps down":          {cluster: laggingCluster{applied: never, leaderLost: askMax / 2, noQuorum: true}, wantWait: askMax + readIndexPause},
		"no read index in time":      {cluster: laggingCluster{leaderLost: never, noQuorum: true}, wantWait: requestTimeout, wantErr: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.cluster.start = time.Now()
				edge := rpc.New(rpc.Config{Directory: &c.cluster, RequestTimeout: requestTimeout, Metrics: rpc.NewMetrics(nil, false)})
				ctx := t.Context()
				if c.requireLeader {
					ctx = metadata.NewIncomingContext(ctx, metadata.Pairs(rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader))
				}
				err := New(Deps{Edge: edge, Directory: &c.cluster, LeaderIndex: &c.cluster}).catchUp(ctx, 1)
				if waited := time.Since(c.cluster.start); waited != c.wantWait || (err != nil) != c.wantErr {
					t.Errorf("catchUp returned %v after %v; want an error: %t, after %v", err, waited, c.wantErr, c.wantWait)
				}
			})
		})
	}
}
