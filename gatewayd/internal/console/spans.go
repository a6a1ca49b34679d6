package console

import (
	"cmp"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// As in etcd's API, a zero byte is both the lowest key and the end of a range without an upper bound.
const (
	lowestKey = "\x00"
	unbounded = "\x00"
)

// span is the range of keys from start up to, but excluding, end.
type span struct{ start, end string }

func prefixSpan(prefix string) span {
	return span{cmp.Or(prefix, lowestKey), string(prefixEnd(prefix))}
}

func (s span) endsAfter(key string) bool { return s.end == unbounded || key < s.end }

// request returns a read of the span. It is serializable, so that browsing works without a quorum.
func (s span) request() *etcdserverpb.RangeRequest {
	return &etcdserverpb.RangeRequest{Key: []byte(s.start), RangeEnd: []byte(s.end), Serializable: true}
}

// spans are sorted, disjoint and not empty.
type spans []span

// within returns the intersection with bounds.
func (all spans) within(bounds span) (inside spans) {
	for _, s := range all {
		s.start = max(s.start, bounds.start)
		if bounds.end != unbounded && s.endsAfter(bounds.end) {
			s.end = bounds.end
		}
		if s.endsAfter(s.start) {
			inside = append(inside, s)
		}
	}
	return inside
}

// after returns the keys that follow s.
func (all spans) after(s span) spans {
	if s.end == unbounded {
		return nil
	}
	return all.within(span{s.end, unbounded})
}

func keySpan(key []byte) span { return span{string(key), string(key) + "\x00"} }

// readableSpans returns the union of the roles' read permissions.
func readableSpans(roles []role) (union spans) {
	var granted []span
	for _, r := range roles {
		for _, p := range r.Permissions {
			if p.PermType != authpb.Permission_WRITE {
				granted = append(granted, span{string(p.Key), cmp.Or(string(p.RangeEnd), keySpan(p.Key).end)})
			}
		}
	}
	slices.SortFunc(granted, func(a, b span) int { return cmp.Compare(a.start, b.start) })
	for _, s := range granted {
		uncovered := spans{s}
		if len(union) > 0 {
			uncovered = uncovered.after(union[len(union)-1])
		}
		union = append(union, uncovered...)
	}
	return union
}
