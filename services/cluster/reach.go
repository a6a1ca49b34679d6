package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/keytext"
)

// An address is reported after reportAfter failed checks in a row, which outlast an ordinary restart. The warning is
// repeated after each warnEvery further checks.
const (
	checkInterval = 2 * time.Second
	reportAfter   = 3
	warnEvery     = 30
)

// daemons has the name of each Daemon, its field in consensusd's --member, and a method that only this daemon serves.
var daemons = [...]struct{ name, field, method string }{
	Consensusd: {"consensusd", "consensus=", consensuspb.Consensus_GetStatus_FullMethodName},
	Stored:     {"stored", "store=", storepb.Store_GetStatus_FullMethodName},
	Leased:     {"leased", "lease=", leasepb.Lessor_GetStatus_FullMethodName},
}

// Addresses lists the addresses that a daemon needs. If an address is added twice, its first origin is reported.
type Addresses struct{ all []address }

type address struct {
	target
	origin string
	quiet  bool // another daemon of the process logs this address
	seed   bool
	silent bool // the member does not respond, although its connection may work
}

type target struct {
	daemon Daemon
	addr   string
}

// AddFlag adds the addresses in a flag.
func (a *Addresses) AddFlag(d Daemon, flag string, addrs ...string) {
	for _, addr := range addrs {
		known := func(o address) bool { return o.target == target{d, addr} }
		if addr != "" && !slices.ContainsFunc(a.all, known) {
			a.all = append(a.all, address{target: target{d, addr}, origin: flag})
		}
	}
}

// AddSeeds adds the addresses in a flag that only serves to find the cluster. A seed is reported only if it has never
// responded, because flags outlive the members that an operator removes.
func (a *Addresses) AddSeeds(flag string, addrs ...string) {
	first := len(a.all)
	a.AddFlag(Consensusd, flag, addrs...)
	for i := range a.all[first:] {
		a.all[first+i].seed = true
	}
}

// AddMember adds an address from the membership.
func (a *Addresses) AddMember(d Daemon, m *consensuspb.Member, addr string) {
	field, flags := daemons[d].field, "its consensusd's --member"
	if slices.ContainsFunc(m.PeerUrls, func(u string) bool {
		return strings.HasSuffix(strings.TrimSuffix(u, "/"), strings.TrimPrefix(addr, "unix:"))
	}) {
		field, flags = "the peer URL", "--initial-cluster, --member, or etcdctl member add or update"
	}
	a.AddFlag(d, fmt.Sprintf("%s of member %s (set by %s)", field, cmp.Or(m.Name, fmt.Sprintf("%x", m.Id)), flags), addr)
}

// AddView adds the daemons of all members. Within a compact member, consensusd alone logs the peer addresses.
func (a *Addresses) AddView(v View) {
	compact := func(m Member) bool {
		return m.Member != nil && m.StoreAddress == m.ConsensusAddress && m.LeaseAddress == m.ConsensusAddress
	}
	local, _ := v.Member(v.Local)
	for _, m := range v.Members {
		first := len(a.all)
		a.AddMember(Consensusd, m.Member, m.ConsensusAddress)
		if !compact(m) {
			a.AddMember(Stored, m.Member, m.StoreAddress)
			a.AddMember(Leased, m.Member, m.LeaseAddress)
		}
		if first < len(a.all) {
			a.all[first].quiet = compact(local)
			a.all[first].silent = !m.Reachable
		}
	}
}

// Reach reports the addresses that a daemon cannot reach, in the log and as findings. It calls a new connection once, to
// see that the right kind of daemon responds, and then only reads the connection's state.
type Reach struct {
	Dialer dial.Dialer
	Log    *slog.Logger
	// List adds the addresses that the daemon needs at present.
	List func(context.Context, *Addresses)

	found atomic.Pointer[diagnosis.List]
}

// Start checks the addresses in the background until ctx ends or stop is called. stop waits for the last check.
func (r *Reach) Start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { r.run(ctx) })
	return func() { cancel(); running.Wait() }
}

func (r *Reach) run(ctx context.Context) {
	var failures map[target]int    // consecutive failed checks; 0 for an address that has responded
	responded := map[target]bool{} // it grows only with the addresses that members have had
	for clock.Sleep(ctx, clock.UntilNext(checkInterval)) == nil {
		var needed Addresses
		var found diagnosis.List
		r.List(ctx, &needed)
		before := failures
		failures = make(map[target]int, len(needed.all))
		for _, a := range needed.all {
			if a.seed && responded[a.target] {
				continue
			}
			count, checked := before[a.target]
			problem := r.check(ctx, a, checked && count == 0 && !a.silent)
			addr := keytext.HidePassword(a.addr)
			if problem == "" {
				failures[a.target] = 0
				responded[a.target] = true
				if count >= reportAfter && !a.quiet {
					r.Log.Info("an address is reachable again", "addr", addr)
				}
				continue
			}
			failures[a.target] = count + 1
			if failures[a.target] < reportAfter {
				continue
			}
			if addr != a.addr { // the error may quote any part of the password
				problem = "the address of a daemon cannot have a password"
			}
			found.Add(diagnosis.Unreachable, addr, fmt.Sprintf("cannot reach %s, which comes from %s: %s", addr, a.origin, problem))
			if (failures[a.target]-reportAfter)%warnEvery == 0 && !a.quiet {
				r.Log.Warn("cannot reach an address; retrying", "addr", addr, "from", a.origin, "err", problem)
			}
		}
		r.found.Store(&found)
	}
}

// wrapping matches what gRPC adds to the error of a connection, and the local port, which differs at each attempt.
var wrapping = regexp.MustCompile(`connection error: desc = |transport: (Error while dialing: )?|(read|write) (tcp|udp) \S+->\S+ |\\?"`)

// check returns why an address is unusable, or "". responded is true if the previous check has passed. Connections within
// the process always pass, and so does a daemon that is merely slow or not ready.
func (r *Reach) check(ctx context.Context, a address, responded bool) string {
	dialed, _ := r.Dialer.Dial(a.addr, dial.Control) // it fails only at the start or the end of the process
	conn, ok := dialed.(*grpc.ClientConn)
	if !ok || (responded && conn.GetState() == connectivity.Ready) {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, checkInterval/4)
	defer cancel()
	err := conn.Invoke(ctx, daemons[a.daemon].method, &emptypb.Empty{}, &emptypb.Empty{})
	switch code := status.Code(err); {
	case code == codes.Unimplemented:
		return "the server at this address is no " + daemons[a.daemon].name
	case code == codes.PermissionDenied || code == codes.Unauthenticated || errors.Is(err, errs.ErrTooOld) ||
		(err != nil && conn.GetState() != connectivity.Ready):
		text := keytext.HidePasswords(wrapping.ReplaceAllString(status.Convert(err).Message(), ""))
		return strings.Replace(text, net.ErrClosed.Error(), "timeout", 1) // gRPC closes the socket of a silent server
	}
	return ""
}

// Findings returns the results of the latest check. The caller must not modify them.
func (r *Reach) Findings() diagnosis.List {
	if r.found.Load() == nil {
		return nil
	}
	return *r.found.Load()
}

// Reasons returns the findings as a suffix for the reason of a failed health check, or "".
func (r *Reach) Reasons() (suffix string) {
	for _, f := range r.Findings() {
		suffix += "; " + f.Detail
	}
	return suffix
}
