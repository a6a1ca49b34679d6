package overview

import (
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/cluster"
)

func wiringFindings(cluster.View, []answers) []*gatewaypb.Finding { return nil }
