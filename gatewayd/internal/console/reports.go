package console

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

const (
	loadRows = 10
	// A usage report has several levels, so that opening a prefix seldom walks its keys again.
	usageDepth   = 4
	usageRows    = 100
	usageTimeout = 2 * time.Minute
)

// load returns the gatewaypb.LoadReport in the given order.
func (c *Console) load(ctx context.Context, r *http.Request) (json.RawMessage, error) {
	order, ok := gatewaypb.LoadRequest_Order_value[strings.ToUpper(cmp.Or(r.FormValue("order"), "requests"))]
	if !ok {
		return nil, badRequest("the order must be requests, bytes or events")
	}
	report, err := gatewaypb.NewLoadClient(c.Conn).Get(ctx, &gatewaypb.LoadRequest{Order: gatewaypb.LoadRequest_Order(order), Limit: loadRows})
	if err != nil {
		return nil, err
	}
	return protoJSON.Marshal(report)
}

// usage returns the gatewaypb.UsageReport of a prefix.
func (c *Console) usage(ctx context.Context, r *http.Request) (json.RawMessage, error) {
	request := &gatewaypb.UsageRequest{Prefix: []byte(r.FormValue("prefix")), Depth: usageDepth, Limit: usageRows}
	report, err := gatewaypb.NewUsageClient(c.Conn).Get(ctx, request)
	if err != nil {
		return nil, err
	}
	return protoJSON.Marshal(report)
}
