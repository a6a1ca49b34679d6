package daemon

import (
	"context"
	"crypto/x509"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/dial"
	"github.com/quartet-kv/quartet/services/version"
)

// Roles are what the organizational units of a daemon's certificate say: the
// daemons that its holder may be. One certificate may have several.
const (
	RoleConsensusd = "consensusd"
	RoleStored     = "stored"
	RoleLeased     = "leased"
	RoleGatewayd   = "gatewayd"
)

// callers are the roles that may call a service, or one method of it in place
// of its service's. What is not here is refused, but for health checks.
var callers = map[string][]string{
	// Only members are peers.
	"quartet.peer.v1.Peer": {RoleConsensusd},
	// Only gateways and lessors write, but for a store's alarms (see alarms); only stores follow the log.
	"quartet.consensus.v1.Consensus":           {RoleGatewayd, RoleLeased, RoleConsensusd, RoleStored},
	"quartet.consensus.v1.Consensus/Propose":   {RoleGatewayd, RoleLeased},
	"quartet.consensus.v1.Consensus/ReadIndex": {RoleGatewayd, RoleLeased},
	"quartet.consensus.v1.Consensus/Deliver":   {RoleStored},
	"quartet.consensus.v1.Members":             {RoleGatewayd},
	"quartet.store.v1.Store":                   {RoleGatewayd},
	"quartet.store.v1.Store/Outcomes":          {RoleGatewayd, RoleLeased, RoleStored},
	"quartet.store.v1.Store/Observe":           {RoleGatewayd, RoleLeased, RoleStored},
	"quartet.store.v1.Store/GetStatus":         {RoleGatewayd, RoleLeased, RoleStored},
	"quartet.store.v1.Store/Leases":            {RoleLeased},
	"quartet.store.v1.Store/Hash":              {RoleGatewayd, RoleStored},
	"quartet.store.v1.Store/Export":            {RoleStored},
	"quartet.lease.v1.Lessor":                  {RoleGatewayd, RoleLeased},
	"grpc.health.v1.Health":                    {RoleGatewayd, RoleLeased, RoleStored, RoleConsensusd},
}

// Allowed tells whether a holder of the given roles may call a method, named as
// gRPC does ("/service/method").
func Allowed(method string, roles []string) bool {
	method = strings.TrimPrefix(method, "/")
	allowed, ok := callers[method]
	if !ok {
		service, _, _ := strings.Cut(method, "/")
		allowed = callers[service]
	}
	return slices.ContainsFunc(roles, func(r string) bool { return slices.Contains(allowed, r) })
}

func checkRole(ctx context.Context, method string) error {
	cert := peerCertificate(ctx)
	if cert == nil {
		return status.Error(codes.Unauthenticated, "quartet: a certificate with a role is needed")
	}
	if !Allowed(method, cert.Subject.OrganizationalUnit) {
		return status.Errorf(codes.PermissionDenied, "quartet: %s is not for the roles %q of %q", method, cert.Subject.OrganizationalUnit, cert.Subject.CommonName)
	}
	return nil
}

func peerCertificate(ctx context.Context) *x509.Certificate {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return nil
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok || len(info.State.VerifiedChains) == 0 || len(info.State.VerifiedChains[0]) == 0 {
		return nil
	}
	return info.State.VerifiedChains[0][0]
}

// admitting are the interceptors that look at who calls: whether its build works with this
// one and, with roles, whether it may.
func admitting(roles bool) []grpc.ServerOption {
	admit := func(ctx context.Context, method string) error {
		// Members look at each other's builds themselves, and draw conclusions.
		if !strings.HasPrefix(method, "/quartet.peer.") {
			if err := dial.CheckCaller(ctx); err != nil {
				return err
			}
		}
		if !roles {
			return nil
		}
		return checkRole(ctx, method)
	}
	return []grpc.ServerOption{
		grpc.UnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
			if err := admit(ctx, info.FullMethod); err != nil {
				return nil, err
			}
			return handler(ctx, req)
		}),
		grpc.StreamInterceptor(func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			err := admit(stream.Context(), info.FullMethod)
			if status.Code(err) == codes.PermissionDenied && info.FullMethod == consensuspb.Consensus_Propose_FullMethodName &&
				slices.Contains(peerCertificate(stream.Context()).Subject.OrganizationalUnit, RoleStored) {
				return handler(srv, alarms{stream, err})
			}
			if err != nil {
				return err
			}
			return handler(srv, stream)
		}),
	}
}

// alarms is a stream of proposals that ends with refusal at anything but an alarm and the
// session for it. A store must be able to say that it is full or damaged, whoever else is down.
type alarms struct {
	grpc.ServerStream
	refusal error
}

func (a alarms) RecvMsg(m any) error {
	if err := a.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	for _, payload := range m.(*consensuspb.ProposeRequest).Payloads {
		var b logpb.Batch
		if proto.Unmarshal(payload, &b) != nil || b.Needs > version.Protocol() {
			return a.refusal
		}
		for _, c := range b.Commands {
			switch c.Kind {
			case logpb.Command_ALARM, logpb.Command_SESSION_OPEN, logpb.Command_SESSION_CLOSE, logpb.Command_KIND_UNSPECIFIED:
			default:
				return a.refusal
			}
		}
	}
	return nil
}
