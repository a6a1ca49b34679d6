package allinone

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

const (
	// allowPeersFlag turns the peerGate off.
	allowPeersFlag = "allow-unauthenticated-peers"
	// inquiryMax limits the search for a listed member that may want to join.
	inquiryMax = time.Second
)

// peerGate keeps other processes from a peer port that verifies no certificate, while auth is enabled and the member is
// alone in its cluster. The port bypasses auth, and no other member needs it then.
type peerGate struct {
	network *peerNetwork
	daemons *assembly.Member
	// started is true once the store has applied the log, and the initial password is set. Before that, auth may
	// wrongly appear to be disabled.
	started  atomic.Bool
	warnings dial.HandshakeWarnings
}

// closesPeerPort reports whether the member has a peerGate.
func closesPeerPort(c etcdflags.Config) bool {
	unverified := func(addr string) bool { return !verifiesPeers(c, addr) }
	return !c.AllowUnauthenticatedPeers && slices.ContainsFunc(c.ListenPeer, unverified)
}

// verifiesPeers reports whether a peer address requires a certificate. Without a key pair, --peer-auto-tls applies, which
// verifies nobody.
func verifiesPeers(c etcdflags.Config, addr string) bool {
	info := c.PeerListenerTLS(addr)
	return info != nil && !info.Empty() && (info.ClientCertAuth || info.TrustedCAFile != "")
}

// awaitStart sets started, unless ctx ends first.
func (g *peerGate) awaitStart(ctx context.Context) error {
	g.started.Store(g.daemons.Gateway.Ready(ctx) == nil)
	<-ctx.Done()
	return nil
}

// refusal returns why the port serves no other process now, or nil.
func (g *peerGate) refusal(ctx context.Context) error {
	self, rows := g.daemons.Consensus.Membership()
	isOther := func(m *consensuspb.Member) bool { return m.Id != self }
	started := g.started.Load() // before the store's state, which is valid only from then on
	enabled := g.daemons.Store.AuthEnabled()
	switch {
	case slices.ContainsFunc(rows, isOther), started && !enabled, g.listedMemberRuns(ctx):
		return nil
	case !enabled:
		return errs.ErrNotReady
	}
	return status.Error(codes.PermissionDenied, "the member is alone in its cluster and has auth enabled, so its peer port serves no other process; "+
		"add a member with etcdctl member add, require peer certificates, or let everyone at that port bypass auth by starting the member with "+
		settings.Advice(allowPeersFlag, "true"))
}

// listedMemberRuns reports whether another member of --initial-cluster responds at its peer URL, and may join by itself.
// That is how members with --self-heal return after a restore or a forced recovery.
func (g *peerGate) listedMemberRuns(ctx context.Context) bool {
	c := &g.network.config
	if !c.Consensus.SelfHeal {
		return false
	}
	return slices.ContainsFunc(c.Members, func(m etcdflags.Member) bool {
		if m.Name == c.Name {
			return false
		}
		ctx, cancel := context.WithTimeout(ctx, inquiryMax)
		defer cancel()
		conn, err := g.network.connect(m.PeerURLs)
		if err == nil {
			_, err = consensuspb.NewRecoveryClient(conn).Inquire(ctx, &consensuspb.InquireRequest{})
		}
		return err == nil
	})
}

// exempts reports whether a call passes a closed gate. None of these calls reveals keys.
func (g *peerGate) exempts(ctx context.Context, method string) bool {
	switch method {
	case healthpb.Health_Check_FullMethodName, consensuspb.Recovery_Inquire_FullMethodName:
		return true
	case peerpb.Peer_Send_FullMethodName: // consensusd asks the gate itself, after it has told a removed member of its removal
		return true
	case consensuspb.Consensus_GetStatus_FullMethodName: // that member then verifies the claim, and shows the random history ID
		_, rows := g.daemons.Consensus.Membership()
		history := logid.HistoryOf(&consensuspb.Status{Members: rows}).ID
		return history != 0 && history == logid.CallerHistory(ctx).ID
	}
	return false
}

// check returns the refusal of a call, and logs it.
func (g *peerGate) check(ctx context.Context, method string) error {
	if g.exempts(ctx, method) {
		return nil
	}
	err := g.refusal(ctx)
	if status.Code(err) == codes.PermissionDenied {
		caller, _ := peer.FromContext(ctx)
		g.warnings.Log(g.network.log, "refused a call at the peer port", caller.Addr.String(), err)
	}
	return err
}

// interceptors check each call, and each message of a stream.
func (g *peerGate) interceptors() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.ChainUnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
			err := g.check(ctx, info.FullMethod)
			if err != nil {
				return nil, err
			}
			return handler(ctx, req)
		}),
		grpc.ChainStreamInterceptor(func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			check := func() error { return g.check(stream.Context(), info.FullMethod) }
			err := check()
			if err != nil {
				return err
			}
			return handler(srv, gatedStream{stream, check})
		}),
	}
}

// gatedStream fails at the first message after the gate has closed.
type gatedStream struct {
	grpc.ServerStream
	check func() error
}

// SendMsg implements grpc.ServerStream.
func (s gatedStream) SendMsg(m any) error {
	err := s.check()
	if err != nil {
		return err
	}
	return s.ServerStream.SendMsg(m)
}

// RecvMsg implements grpc.ServerStream.
func (s gatedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err != nil {
		return err
	}
	return s.check()
}
