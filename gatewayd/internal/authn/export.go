package authn

import (
	"context"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

// Export implements gatewaypb.UsersServer.
func (g *Guard) Export(ctx context.Context, _ *gatewaypb.ExportUsersRequest) (*gatewaypb.ExportUsersResponse, error) {
	s, err := g.current(ctx)
	if err != nil {
		return nil, err
	}
	s = s.WithMaps()
	withoutKey := &auth.State{Enabled: s.Enabled, Revision: s.Revision, Users: s.Users, Roles: s.Roles}
	return &gatewaypb.ExportUsersResponse{State: withoutKey.Encode()}, nil
}
