package cluster

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/services/lib/errs"
)

const (
	// Patience is how long a server may show no progress on a request before the next server is asked as well.
	Patience = 500 * time.Millisecond
	// RetryPause is the least time between two requests to a server that has failed or refused the first.
	RetryPause = 25 * time.Millisecond
)

// Limits of the wait for other servers after a local error; see Request.grace.
const (
	// followGrace is short, because a gateway delivers no events while it waits for the change feed.
	followGrace = Patience
	// localErrorGrace lets a busy server be as silent before its first message as in the middle of a stream.
	localErrorGrace = streamSilenceMax
)

// ErrRefused is wrapped by the error of a call whose server is well, but cannot answer. Ask then tries the next server.
var ErrRefused = errors.New("cluster: the server cannot answer this request")

// Servers is the part of a Directory that chooses servers.
type Servers interface {
	View() View
	Changed() <-chan struct{}
	Penalties() *Penalties
}

// Request says how the servers for a call are chosen.
type Request struct {
	To Daemon
	// Prefer is the member that is asked first. 0 is the leader.
	Prefer uint64
	// Overdue is a member that has already had the request for Patience, or 0. Ask calls it first, and the next
	// server at once.
	Overdue uint64
	// Long marks a call at a store that works for long before it answers. The store's heartbeats then count as
	// progress, unless the store is behind: the call may then be waiting for an entry that never arrives.
	Long bool
	// Stream leaves the context of the call that has answered open until the context of Ask ends.
	Stream bool
	// Patience replaces the package's Patience if it is not 0.
	Patience time.Duration
	// Retained marks a read that a store serves after a compaction, until that store purges the revisions. Only one
	// store may still have them, so Ask and Stream wait longer for a store that is busy or ejected.
	Retained bool
}

// grace returns how long Ask waits for other servers after a local error, and 0 for any other result. A local error
// describes only the server that has returned it, so another server may still succeed.
//
// "Compacted" is local only for a Retained read. For other reads it reports a committed compaction, which every store applies.
func (r Request) grace(err error) time.Duration {
	switch {
	case errors.Is(err, errs.ErrFollowBehind):
		return followGrace
	case errors.Is(err, rpctypes.ErrGRPCCompacted) && r.Retained:
		return retainedWaitMax
	case errors.Is(err, errs.ErrTooOld), // servers run different releases during an upgrade
		status.Code(err) == codes.ResourceExhausted,       // each server has its own queues
		status.Code(err) == codes.Unknown && !Failed(err): // the server's handler returned an error without a status
		return localErrorGrace
	default:
		return 0
	}
}

// Ask returns the first answer of any server. It calls the servers in the order of Penalties.Order. It makes the next
// call when no running call shows progress. A server gets a penalty if its call fails, or if a later call answers first.
// Calls run concurrently, and all have returned when Ask returns.
//
// An error is an answer, with three exceptions:
//
//   - A failure is an error for which Failed is true. The server is called again while another call is running.
//   - A refusal is ErrRefused or errs.ErrNotPrimary. It is treated like a failure, but causes no penalty.
//   - A local error says that this server has discarded the data, is overloaded or cannot serve this caller. The server
//     is not called again. Ask waits a limited time for the other servers, because one of them may hang.
//
// If no server answers, Ask returns the first local error. Without one, it returns the last failure or refusal.
func Ask[T any](ctx context.Context, s Servers, r Request, call func(ctx context.Context, member uint64) (T, error)) (T, error) {
	a := asker[T]{Request: r, servers: s, call: call, replies: make(chan *attempt[T]), ended: make(map[uint64]time.Time), err: errs.ErrNotReady}
	a.Patience = cmp.Or(r.Patience, Patience)
	defer a.cancelAll()
	a.view = s.View()
	if r.Overdue != 0 {
		a.start(ctx, r.Overdue).overdue = true
	}
	var none T
	for ctx.Err() == nil {
		changed, now := s.Changed(), time.Now()
		a.onView(s.View())
		if next := a.next(); next != 0 {
			a.start(ctx, next)
			continue
		}
		if len(a.running) == 0 && !a.awaitsEjectedStore() {
			return none, cmp.Or(a.localErr, a.err)
		}
		select {
		case reply := <-a.replies:
			if a.onReply(ctx, reply) {
				return reply.value, reply.err
			}
		case <-a.graceEnded:
			return none, a.localErr
		case <-a.ejectionsExpired():
			return none, a.localErr
		case <-changed:
		case <-a.nextDeadline(now):
		case <-ctx.Done():
		}
	}
	return none, ctx.Err()
}

// asker is the state of one Ask.
type asker[T any] struct {
	Request
	servers Servers
	call    func(context.Context, uint64) (T, error)
	view    View
	replies chan *attempt[T]
	running []*attempt[T]        // oldest first
	ended   map[uint64]time.Time // when each member's last call failed or was refused
	err     error

	excluded   []uint64         // the members that have returned a local error
	localErr   error            // the first local error
	graceEnded <-chan time.Time // nil until the first local error
}

// attempt is one call. Its goroutine sets value and err before it sends the attempt as a reply.
type attempt[T any] struct {
	member uint64
	began  time.Time
	cancel context.CancelFunc
	// overdue is true if the next call need not wait for this one. If outdated is true, that may be a call of the same member.
	overdue, outdated bool

	value T
	err   error
}

func (a *asker[T]) start(ctx context.Context, member uint64) *attempt[T] {
	ctx, cancel := context.WithCancel(ctx)
	at := &attempt[T]{member: member, began: time.Now(), cancel: cancel}
	a.running = append(a.running, at)
	go func() {
		at.value, at.err = a.call(ctx, member)
		a.replies <- at
	}()
	return at
}

// onView asks the leader's lessor again if the leader or the way to it has changed, because that lessor is about to be primary.
func (a *asker[T]) onView(v View) {
	if a.To == Leased && v.Via() != 0 && (v.Leader != a.view.Leader || v.Via() != a.view.Via()) {
		a.Prefer = 0
		for _, at := range a.running {
			at.overdue, at.outdated = true, at.outdated || at.member == v.Leader
		}
	}
	a.view = v
}

// next returns the member to call now, or 0. A server that has failed or refused is called again only while another
// call is running. A server that has returned a local error is never called again.
func (a *asker[T]) next() (member uint64) {
	if slices.ContainsFunc(a.running, a.progresses) {
		return 0
	}
	for _, id := range a.servers.Penalties().Order(a.view, a.To, a.Prefer) {
		ended, called := a.ended[id]
		switch {
		case slices.Contains(a.excluded, id):
		case slices.ContainsFunc(a.running, func(at *attempt[T]) bool { return at.member == id && !at.outdated }):
		case !called:
			return id
		case len(a.running) > 0 && time.Since(ended) >= RetryPause && (member == 0 || ended.Before(a.ended[member])):
			member = id
		}
	}
	return member
}

// awaitsEjectedStore reports whether an ejected store may still have the revisions that other stores have refused. The
// store that serves many Retained reads is the last to purge, and also the most likely to miss a heartbeat. Ask calls
// such a store only after it has recovered, because an ejected store may have entries that the cluster has lost.
func (a *asker[T]) awaitsEjectedStore() bool {
	return a.Retained && a.localErr != nil && slices.ContainsFunc(a.view.Members, func(m Member) bool {
		return m.StoreEjected && m.Reachable && !slices.Contains(a.excluded, m.Id)
	})
}

// ejectionsExpired returns a channel that receives when a Retained read has waited enough for the ejected stores. The time
// counts from their failure, so a store that has long been dead delays no read. The channel is nil while the read has
// another reason to wait.
func (a *asker[T]) ejectionsExpired() <-chan time.Time {
	if !a.Retained || a.localErr == nil || slices.ContainsFunc(a.running, a.atHealthyStore) {
		return nil
	}
	var wait time.Duration
	for _, m := range a.view.Members {
		if m.StoreEjected && !slices.Contains(a.excluded, m.Id) {
			wait = max(wait, time.Until(m.storeFailed.Add(retainedEjectionMax)))
		}
	}
	return time.After(wait)
}

func (a *asker[T]) atHealthyStore(at *attempt[T]) bool { return !a.view.StoreEjected(at.member) }

// nextDeadline returns a channel that receives when the next Patience or RetryPause ends, or nil if all have ended by now.
func (a *asker[T]) nextDeadline(now time.Time) <-chan time.Time {
	var first time.Time
	consider := func(deadline time.Time) {
		if deadline.After(now) && (first.IsZero() || deadline.Before(first)) {
			first = deadline
		}
	}
	for _, at := range a.running {
		if !a.isLong(at) && !at.overdue {
			consider(at.began.Add(a.Patience))
		}
	}
	for _, ended := range a.ended {
		consider(ended.Add(RetryPause))
	}
	if first.IsZero() {
		return nil
	}
	return time.After(time.Until(first))
}

func (a *asker[T]) progresses(at *attempt[T]) bool {
	if at.overdue || a.To == Stored && a.view.StoreEjected(at.member) {
		return false
	}
	return a.isLong(at) || time.Since(at.began) < a.Patience
}

// isLong reports whether the heartbeats of a call's store count as progress.
func (a *asker[T]) isLong(at *attempt[T]) bool {
	m, _ := a.view.Member(at.member)
	return a.Long && !m.storeLags
}

// onReply reports whether the result of a call is an answer. It records any other result, and gives the penalties.
func (a *asker[T]) onReply(ctx context.Context, reply *attempt[T]) (answered bool) {
	i := slices.Index(a.running, reply)
	a.running = slices.Delete(a.running, i, i+1)
	if reply.err != nil || !a.Stream {
		reply.cancel()
	}
	if grace := a.grace(reply.err); grace > 0 {
		a.excluded = append(a.excluded, reply.member)
		if a.localErr == nil {
			a.localErr, a.graceEnded = reply.err, time.After(grace)
		}
		return false
	}
	refused := errors.Is(reply.err, ErrRefused) || errors.Is(reply.err, errs.ErrNotPrimary)
	if reply.err == nil || !refused && !Failed(reply.err) {
		for _, overtaken := range a.running[:i] {
			if overtaken.member != reply.member {
				a.servers.Penalties().Add(a.To, overtaken.member)
			}
		}
		return true
	}
	if !refused && ctx.Err() == nil {
		a.servers.Penalties().Add(a.To, reply.member)
	}
	a.ended[reply.member], a.err = time.Now(), reply.err
	return false
}

func (a *asker[T]) cancelAll() {
	for _, at := range a.running {
		at.cancel()
	}
	for range a.running {
		<-a.replies
	}
}

// Failed reports whether an error is about the server or the connection to it, and not about the request.
func Failed(err error) bool {
	s, isStatus := status.FromError(err)
	switch s.Code() {
	case codes.Unavailable, codes.Unimplemented, codes.Internal, codes.DataLoss, codes.Canceled:
		return true
	default:
		return !isStatus
	}
}
