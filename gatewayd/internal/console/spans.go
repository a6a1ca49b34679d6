package console

import (
	"cmp"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/kv"
)

// lowestKey is the first key that etcd's API allows.
const lowestKey = "\x00"

func prefixEnd(prefix string) []byte { return []byte(clientv3.GetPrefixRangeEnd(prefix)) }

func prefixSpan(prefix string) kv.Span {
	return kv.SpanOf([]byte(cmp.Or(prefix, lowestKey)), prefixEnd(prefix))
}

// requestFor returns a read of a span. It is serializable, so that browsing works without a quorum.
func requestFor(s kv.Span) *etcdserverpb.RangeRequest {
	key, end := s.Wire()
	return &etcdserverpb.RangeRequest{Key: key, RangeEnd: end, Serializable: true}
}

// spans are sorted, disjoint and not empty.
type spans []kv.Span

// within returns the intersection with bounds.
func (all spans) within(bounds kv.Span) (inside spans) {
	for _, s := range all {
		s.Lo = max(s.Lo, bounds.Lo)
		if bounds.Hi != "" && s.EndsAfter(bounds.Hi) {
			s.Hi = bounds.Hi
		}
		if !s.Empty() {
			inside = append(inside, s)
		}
	}
	return inside
}

// after returns the keys that follow s.
func (all spans) after(s kv.Span) spans {
	if s.Hi == "" {
		return nil
	}
	return all.within(kv.Span{Lo: s.Hi})
}

// readableSpans returns the union of the roles' read permissions.
func readableSpans(roles []role) spans {
	var granted []kv.Span
	for _, r := range roles {
		for _, p := range r.Permissions {
			if p.PermType != authpb.Permission_WRITE {
				granted = append(granted, kv.SpanOf(p.Key, p.RangeEnd))
			}
		}
	}
	return kv.Union(granted)
}
