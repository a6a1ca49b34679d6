package allinone

import (
	"context"
	"log/slog"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/deploy/etcdflags"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/dial"
)

// peerNetwork connects a member to the other members.
type peerNetwork struct {
	config etcdflags.Config
	log    *slog.Logger
	dialer *dial.GRPC
}

func newPeerNetwork(c etcdflags.Config, log *slog.Logger) (*peerNetwork, error) {
	if err := c.MakePeerCertificate(); err != nil {
		return nil, err
	}
	var options []grpc.DialOption
	if c.PeerTLS != nil {
		secure, err := dial.WithTLS(*c.PeerTLS)
		if err != nil {
			return nil, err
		}
		options = append(options, secure)
	}
	return &peerNetwork{config: c, log: log, dialer: dial.NewGRPC(options...)}, nil
}

// connect returns a connection to the member with the given peer URLs.
func (n *peerNetwork) connect(peerURLs []string) (grpc.ClientConnInterface, error) {
	return n.dialer.Dial(etcdflags.Address(peerURLs[0]), dial.Control)
}

func (n *peerNetwork) close() error { return n.dialer.Close() }

// listeners serve the services at every peer address. They do not run the services.
func (n *peerNetwork) listeners(services []daemon.Service) daemon.Stage {
	var stage daemon.Stage
	for _, addr := range n.config.ListenPeer {
		stage = append(stage, func(ctx context.Context) error {
			return servePeers(ctx, daemon.Front{Addr: addr, TLS: n.config.PeerTLS}, n.log, services)
		})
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
