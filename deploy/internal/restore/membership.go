package restore

import (
	"cmp"
	"fmt"
	"strings"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"

	"github.com/quartet-kv/quartet/consensusd"
)

// Membership holds the values of --name, --initial-cluster, --initial-cluster-token and --initial-advertise-peer-urls.
// An empty Cluster is this member alone.
type Membership struct{ Name, Cluster, Token, PeerURLs string }

// Seed validates the membership and derives the IDs, both with etcd's own code.
func (o Membership) Seed() (*consensusd.Seed, error) {
	peerURLs, err := types.NewURLs(strings.Split(o.PeerURLs, ","))
	if err != nil {
		return nil, fmt.Errorf("--initial-advertise-peer-urls: %w", err)
	}
	urls, err := types.NewURLsMap(cmp.Or(o.Cluster, types.URLsMap{o.Name: peerURLs}.String()))
	if err != nil {
		return nil, fmt.Errorf("--initial-cluster: %w", err)
	}
	server := config.ServerConfig{Logger: zap.NewNop(), Name: o.Name, PeerURLs: peerURLs, InitialPeerURLsMap: urls}
	if err := server.VerifyBootstrap(); err != nil {
		return nil, err
	}
	cluster, err := membership.NewClusterFromURLsMap(zap.NewNop(), o.Token, urls)
	if err != nil {
		return nil, fmt.Errorf("--initial-cluster: %w", err)
	}
	seed := &consensusd.Seed{Cluster: uint64(cluster.ID()), Member: uint64(cluster.MemberByName(o.Name).ID), Epoch: epoch}
	for _, m := range cluster.Members() {
		seed.Members = append(seed.Members, consensusd.SeedMember{ID: uint64(m.ID), Name: m.Name, PeerURLs: m.PeerURLs})
	}
	return seed, nil
}
