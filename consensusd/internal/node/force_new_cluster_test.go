package node

import (
	"testing"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// olderLog is the empty log of two members that last ran an older release.
type olderLog struct{ Storage }

func (olderLog) LastIndex() (uint64, error) { return 0, nil }

func (olderLog) Meta() (Meta, error) {
	gateways := []*consensuspb.AnnouncedGateway{{Name: "g"}}
	return Meta{State: membership.State{Members: membership.List{{Id: 1, Protocol: 3, Gateways: gateways}, {Id: 2, Protocol: 3}}}}, nil
}

func TestForcedClusterIsNoRollingUpgrade(t *testing.T) {
	id, meta, err := Alone(olderLog{}, membership.Identity{Member: 1, Epoch: 1})
	members := meta.State.Members
	if err != nil || id.Epoch != 2 || len(members) != 1 || members[0].Protocol != version.Protocol() {
		t.Errorf("got epoch %d and the members %v; %v", id.Epoch, members, err)
	}
}

func TestForcedClusterListsNoGatewayOfTheFormerCluster(t *testing.T) {
	_, meta, err := Alone(olderLog{}, membership.Identity{Member: 1, Epoch: 1})
	if err != nil || len(meta.State.Members[0].Gateways) > 0 {
		t.Errorf("got the members %v; %v", meta.State.Members, err)
	}
}
