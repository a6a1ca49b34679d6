package dial

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"sync/atomic"

	"google.golang.org/grpc"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/lib/trust"
)

// WithTLS makes a GRPC present and verify certificates with the files of info, which are read for each connection.
func WithTLS(info transport.TLSInfo) (grpc.DialOption, error) {
	config, cas, err := trust.ClientConfig(info, slog.Default())
	if err != nil {
		return nil, fmt.Errorf("configure TLS for connections to other daemons: %w", err)
	}
	return grpc.WithTransportCredentials(cas.ClientCredentials(config)), nil
}

// peerTLS makes the configurations of Peers. It keeps the first one that loads, which outlasts a failed renewal. Until
// then it tries for each handshake, because a member may start without the files.
type peerTLS struct {
	info   transport.TLSInfo
	cas    *trust.CAs
	log    *slog.Logger
	loaded atomic.Pointer[tls.Config]
}

func newPeerTLS(info transport.TLSInfo, log *slog.Logger) *peerTLS {
	trust.Track(info)
	p := &peerTLS{info: info, cas: trust.NewCAs(info.TrustedCAFile, log), log: log}
	p.info.TrustedCAFile = "" // only cas reads the file, so that a broken file fails no handshake
	_, _ = p.config()         // a handshake reports the error
	return p
}

// config returns the configuration for one handshake.
func (p *peerTLS) config() (*tls.Config, error) {
	if p.loaded.Load() == nil {
		config, _, err := trust.ClientConfig(p.info, p.log)
		if err != nil {
			return nil, err
		}
		p.loaded.Store(config)
	}
	return p.cas.Apply(p.loaded.Load()), nil
}
