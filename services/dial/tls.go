package dial

import (
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// WithTLS makes a GRPC present and demand certificates as info says. Its files
// are read again for each connection, the trusted authority's only here.
func WithTLS(info transport.TLSInfo) (grpc.DialOption, error) {
	config, err := info.ClientConfig()
	if err != nil {
		return nil, fmt.Errorf("configure TLS for connections to other daemons: %w", err)
	}
	info.ConfigureCRLVerification(config)
	return grpc.WithTransportCredentials(credentials.NewTLS(config)), nil
}
