package gatewayd

import (
	"github.com/quartet-kv/quartet/gatewayd/internal/overview"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// Findings returns the findings of an overview. It derives them for a gateway of release 0.6.0 or older, which sends none.
func Findings(c *gatewaypb.Cluster) []*gatewaypb.Finding {
	if len(c.Findings) > 0 {
		return c.Findings
	}
	return overview.Judge(c)
}
