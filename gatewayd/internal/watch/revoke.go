package watch

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// followRules cancels the watchers that have lost their permission, if the users or roles have changed since its last
// call. It runs before each batch, and the caller of Accept ensures that the rules are as recent as the batch. So a
// watcher receives no event that was written after its permission was revoked.
func (h *Hub) followRules() {
	if h.deps.Rules == nil {
		return
	}
	rules := h.deps.Rules()
	if rules == h.rules {
		return
	}
	h.rules = rules
	if !rules.Enabled {
		return
	}
	for s := range h.streams {
		h.revoke(s)
	}
}

// revoke cancels the watchers of one stream that the rules forbid.
//
// clientv3 hides the reason for the cancellation of an established watcher, but reports the status of a stream. Its stream
// therefore ends if no watcher remains. The status is final, because clientv3 can deadlock if it resumes several watchers
// and they are refused.
func (h *Hub) revoke(s *stream) {
	caller := h.deps.Caller(s.rpc.Context())
	var revoked []*watcher
	var reason error
	for w := range s.active() {
		key, end := w.want.span.Wire()
		err := h.rules.Read(caller, key, end)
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

// recheck returns an error unless the present rules permit a new watcher. They may have changed since Deps.Authorize
// has admitted it, and followRules may have run in between.
func (h *Hub) recheck(s *stream, r *pb.WatchCreateRequest) error {
	if h.deps.Rules == nil {
		return nil
	}
	return h.deps.Rules().Read(h.deps.Caller(s.rpc.Context()), r.Key, r.RangeEnd)
}
