package feed

import (
	"context"
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

func TestVersionOfTheUsersIsReportedBeforeTheEvents(t *testing.T) {
	var versions []uint64
	s := sink{floor: &rpc.Floor{}, Consumers: Consumers{
		AuthVersion: func(version uint64, _ logid.ID) { versions = append(versions, version) },
		DependOn:    func(logid.ID) {},
		Hub:         watch.New(watch.DefaultConfig(), watch.Deps{}),
	}}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // the hub accepts no events
	_ = s.Reset(ctx, bus.Position{AuthRevision: 7})
	_ = s.Accept(ctx, &buspb.Batch{AuthRevision: 8})
	if !slices.Equal(versions, []uint64{7, 8}) {
		t.Error(versions)
	}
}
