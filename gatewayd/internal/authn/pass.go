package authn

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"time"

	"google.golang.org/grpc/metadata"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

const (
	// passTTL is how long a caller may wait for a lock. Such a token stays within the gateway.
	passTTL = 365 * 24 * time.Hour
	// certifiedKey carries the user of a certificate, after its signature, in a call of the gateway to itself.
	certifiedKey = "quartet-certified-user-bin"
)

// Pass returns the metadata with which the gateway calls its own services for the caller of ctx. It has a token that
// outlasts the call. An invalid or outdated token is passed on unchanged, so that those services refuse it. The user of a
// certificate is passed on even without auth, because auth may be enabled during the call.
func (g *Guard) Pass(ctx context.Context) (metadata.MD, error) {
	var certified metadata.MD
	if name := g.certifiedUser(ctx); name != "" {
		certified = metadata.Pairs(certifiedKey, string(signature(g.passKey, []byte(name)))+name)
	}
	s, err := g.confirmed(ctx, needsNothing)
	if err != nil || !s.Enabled {
		return certified, err
	}
	token, hasToken := tokenOf(ctx)
	if hasToken {
		if c, valid := g.verify(ctx, s, token); !valid || c.Revision < s.Revision {
			return metadata.Pairs(rpctypes.TokenFieldNameGRPC, token), nil
		}
	}
	caller, err := g.caller(ctx, s)
	if err != nil || caller.User == "" {
		return nil, err
	}
	u := s.User(caller.User)
	switch {
	case u == nil:
		return nil, rpctypes.ErrGRPCPermissionDenied
	case !hasToken:
		return certified, nil
	}
	return metadata.Pairs(rpctypes.TokenFieldNameGRPC, sign(g.passKey, u, g.clock.Now().Latest().Add(passTTL), 0)), nil
}

// certifiedUser returns the user that the caller's certificate names, or that Pass has taken from one, or "".
func (g *Guard) certifiedUser(ctx context.Context) string {
	if !g.CertNames {
		return ""
	}
	state, ok := listener.TLSOf(ctx)
	if !ok {
		return g.passedUser(ctx)
	}
	if len(state.VerifiedChains) == 0 || len(state.VerifiedChains[0]) == 0 {
		return ""
	}
	if len(metadata.ValueFromIncomingContext(ctx, "grpcgateway-accept")) > 0 {
		return "" // the certificate is a proxy's, not its caller's
	}
	return state.VerifiedChains[0][0].Subject.CommonName
}

func (g *Guard) passedUser(ctx context.Context) string {
	values := metadata.ValueFromIncomingContext(ctx, certifiedKey)
	if len(values) == 0 || len(values[0]) < sha256.Size {
		return ""
	}
	name := values[0][sha256.Size:]
	if !hmac.Equal([]byte(values[0][:sha256.Size]), signature(g.passKey, []byte(name))) {
		return ""
	}
	return name
}
