package console

import (
	"context"
	"encoding/json"
	"net/http"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

var protoJSON = protojson.MarshalOptions{EmitUnpopulated: true, UseProtoNames: true}

// clusterState is what the page shows of the cluster.
type clusterState struct {
	Cluster json.RawMessage // a gatewaypb.Cluster
	Samples []sample        // of the last hour, oldest first
	Events  []clusterEvent  // oldest first
	Since   int64           // Unix time of the first overview that Events covers
}

func (c *Console) cluster(ctx context.Context, _ *http.Request) (clusterState, error) {
	now, err := gatewaypb.NewOverviewClient(c.Conn).Get(ctx, &gatewaypb.GetRequest{AllowStale: true})
	if err != nil {
		return clusterState{}, err
	}
	c.journal.observe(now) // an open page polls more often than Run samples
	events, since := c.journal.all()
	encoded, err := protoJSON.Marshal(now)
	return clusterState{encoded, c.samples.all(), events, since}, err
}
