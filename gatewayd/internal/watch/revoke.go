package watch

import (
	"slices"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

// A watcher must receive no event that was written after it lost its permission. Each batch names a version of the users
// and roles, the rules, which the gateway fetches separately. The hub holds a batch back until it has checked all watchers
// against that version. It cannot simply wait, because a store in the same process runs Accept and must serve the fetch.

// These limit the batches that are held back. The oldest ones are dropped, and their watchers then read the history.
const (
	heldBatchesMax = 4096
	heldBytesMax   = 16 << 20
)

// admit accepts a batch after those that are held back, or holds it back too.
func (h *Hub) admit(b *buspb.Batch) {
	h.followRules()
	if h.isChecked(b) {
		h.acceptHeld(len(h.held))
		h.accept(b)
		return
	}
	h.held = append(h.held, b)
	h.heldBytes += proto.Size(b)
	for len(h.held) > heldBatchesMax || (len(h.held) > 1 && h.heldBytes > heldBytesMax) {
		h.takeHeld()
	}
}

// onRulesChanged accepts the batches that have waited for the new rules. A new epoch can lower the version, so it looks
// for the last such batch.
func (h *Hub) onRulesChanged() {
	h.followRules()
	for i, b := range slices.Backward(h.held) {
		if h.isChecked(b) {
			h.acceptHeld(i + 1)
			return
		}
	}
}

// isChecked reports whether the watchers were checked against the rules of a batch, or against later ones.
func (h *Hub) isChecked(b *buspb.Batch) bool {
	return h.deps.Rules == nil || (h.rules != nil && h.rules.Version >= b.AuthRevision)
}

func (h *Hub) acceptHeld(count int) {
	for range count {
		h.accept(h.takeHeld())
	}
}

// takeHeld removes and returns the oldest batch that is held back.
func (h *Hub) takeHeld() *buspb.Batch {
	b := h.held[0]
	h.held[0] = nil
	h.held = h.held[1:]
	h.heldBytes -= proto.Size(b)
	return b
}

// followRules checks all watchers if the rules have changed since the last check.
func (h *Hub) followRules() {
	if h.deps.Rules == nil || h.deps.Rules() == h.rules {
		return
	}
	earlier := h.rules
	h.rules = h.deps.Rules()
	if !h.rules.Enabled {
		return
	}
	for s := range h.streams {
		h.revoke(s, earlier)
	}
}

// revoke cancels the watchers of one stream that the rules forbid.
//
// clientv3 hides the reason for the cancellation of an established watcher, but reports the status of a stream. Its stream
// therefore ends if no watcher remains. The status is final, because clientv3 can deadlock if it resumes several watchers
// and they are refused.
func (h *Hub) revoke(s *stream, earlier *auth.State) {
	caller := h.deps.Caller(s.rpc.Context())
	replaced := mayBeReplaced(caller.User, earlier, h.rules)
	var revoked []*watcher
	var reason error
	for w := range s.active() {
		key, end := w.want.span.Wire()
		err := h.rules.Read(caller, key, end)
		if replaced {
			err = rpctypes.ErrGRPCPermissionDenied
		}
		if err != nil {
			revoked = append(revoked, w)
			reason = err
		}
	}
	endsStream := s.resumes && reason != nil && int64(len(revoked)) == s.load()
	for _, w := range revoked {
		h.forget(w)
		if !endsStream {
			h.answer(s, &pb.WatchResponse{Header: h.deps.Header(h.current), WatchId: w.id, Canceled: true, CancelReason: reason.Error()})
		}
	}
	if endsStream {
		s.out.finish(reason)
	}
}

// mayBeReplaced reports whether a name may belong to another user now. A gateway that falls behind gets several changes at
// once, and a new user then looks like a new password. But a new user needs a deletion before it, and a role after it.
func mayBeReplaced(name string, earlier, now *auth.State) bool {
	u := now.User(name)
	return earlier != nil && u != nil && earlier.Version+1 < u.Generation && u.Generation < now.Version
}

// recheck returns an error unless the present rules permit a new watcher. They may have changed since Deps.Authorize
// has admitted it, and followRules may have run in between.
func (h *Hub) recheck(s *stream, r *pb.WatchCreateRequest) error {
	if h.deps.Rules == nil {
		return nil
	}
	h.followRules()
	return h.rules.Read(h.deps.Caller(s.rpc.Context()), r.Key, r.RangeEnd)
}
