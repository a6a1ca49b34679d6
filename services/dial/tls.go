package dial

import (
	"fmt"
	"log/slog"

	"google.golang.org/grpc"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/trust"
)

// WithTLS makes a GRPC present and verify certificates with the files of info, which are read for each connection.
func WithTLS(info transport.TLSInfo) (grpc.DialOption, error) {
	config, cas, err := trust.ClientConfig(info, slog.Default())
	if err != nil {
		return nil, fmt.Errorf("configure TLS for connections to other daemons: %w", err)
	}
	return grpc.WithTransportCredentials(cas.ClientCredentials(config)), nil
}
