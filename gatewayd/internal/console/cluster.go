package console

import (
	"context"
	"encoding/json"
	"net/http"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

var protoJSON = protojson.MarshalOptions{EmitUnpopulated: true, UseProtoNames: true}

// clusterState is what the page shows of the cluster.
type clusterState struct {
	Cluster json.RawMessage                  // a gatewaypb.Cluster
	States  map[string]diagnosis.MemberState // by member ID
	Samples []sample                         // of the last hour, oldest first
	Events  []clusterEvent                   // oldest first
	Since   int64                            // Unix time of the first overview that Events covers
}

func (c *Console) cluster(ctx context.Context, _ *http.Request) (clusterState, error) {
	now, err := gatewaypb.NewOverviewClient(c.Conn).Get(ctx, &gatewaypb.GetRequest{AllowStale: true})
	if err != nil {
		return clusterState{}, err
	}
	c.journal.observe(now) // an open page polls more often than Run samples
	events, since := c.journal.all()
	states := make(map[string]diagnosis.MemberState)
	for _, m := range now.Members {
		states[m.Id] = diagnosis.StateOf(now, m)
	}
	encoded, err := protoJSON.Marshal(now)
	return clusterState{Cluster: encoded, States: states, Samples: c.samples.all(), Events: events, Since: since}, err
}
