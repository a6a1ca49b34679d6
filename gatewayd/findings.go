package gatewayd

import (
	"github.com/quartet-kv/quartet/gatewayd/internal/overview"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// Findings returns the findings of an overview. It derives those that a gateway of an older release does not send.
func Findings(c *gatewaypb.Cluster) []*gatewaypb.Finding { return overview.Complete(c) }
