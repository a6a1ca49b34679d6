package allinone

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"google.golang.org/grpc"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// peerNetwork connects a member to the other members.
type peerNetwork struct {
	config etcdflags.Config
	log    *slog.Logger
	dialer *dial.Peers
	// gate is nil if the peer port never closes, and during an import.
	gate *peerGate
}

func newPeerNetwork(c etcdflags.Config, log *slog.Logger) (*peerNetwork, error) {
	if err := c.MakePeerCertificate(); err != nil {
		return nil, err
	}
	var info transport.TLSInfo
	if c.PeerTLS != nil {
		info = *c.PeerTLS
	}
	if slices.ContainsFunc(c.ListenPeer, func(addr string) bool { return c.PeerListenerTLS(addr) != nil }) {
		_, _, err := trust.ClientConfig(info, log)
		if err != nil { // fail before the data directory is opened
			return nil, fmt.Errorf("TLS between members: %w", err)
		}
	}
	return &peerNetwork{config: c, log: log, dialer: dial.NewPeers(info, log)}, nil
}

// connect returns a connection to the member with the given peer URLs.
func (n *peerNetwork) connect(peerURLs []string) (grpc.ClientConnInterface, error) {
	return n.dialer.DialURLs(peerURLs, dial.Control)
}

func (n *peerNetwork) close() error { return n.dialer.Close() }

// listeners serve the services at every peer address. They do not run the services.
func (n *peerNetwork) listeners(services []daemon.Service) daemon.Stage {
	var stage daemon.Stage
	for _, addr := range n.config.ListenPeer {
		front := daemon.Front{Addr: addr, TLS: n.config.PeerListenerTLS(addr), PlaintextExpected: true}
		if n.gate != nil && !verifiesPeers(n.config, addr) {
			front.Interceptors = n.gate.interceptors()
		}
		stage = append(stage, func(ctx context.Context) error { return servePeers(ctx, front, n.log, services) })
	}
	return stage
}

// servePeers serves daemons that are run elsewhere.
func servePeers(ctx context.Context, front daemon.Front, log *slog.Logger, daemons []daemon.Service) error {
	services := make([]daemon.Service, len(daemons))
	for i, d := range daemons {
		services[i] = registered{d}
	}
	return daemon.Serve(ctx, front, log, services...)
}

// registered is a Service whose Run is somebody else's.
type registered struct{ daemon.Service }

func (registered) Run(ctx context.Context) error { <-ctx.Done(); return nil }
