package apply

import (
	"iter"

	"github.com/tidwall/btree"

	"github.com/quartet-kv/quartet/services/lib/kv"
)

// spanSet is a set of keys, kept as spans that neither overlap nor touch. The zero value is empty.
type spanSet struct {
	ends btree.Map[string, string] // the Hi of each span, by its Lo
}

// next returns the span that contains a key, or else the first span after the key.
func (s *spanSet) next(key string) (next kv.Span, found bool) {
	take := func(lo, hi string) bool {
		next = kv.Span{Lo: lo, Hi: hi}
		found = next.EndsAfter(key)
		return false
	}
	s.ends.Descend(key, take)
	if !found {
		s.ends.Ascend(key, take)
	}
	return next, found
}

// contains reports whether a key is in the set.
func (s *spanSet) contains(key string) bool {
	next, found := s.next(key)
	return found && next.Lo <= key
}

// add adds a span that is not empty, and merges it with the spans that it overlaps or touches.
func (s *spanSet) add(span kv.Span) {
	s.ends.Descend(span.Lo, func(lo, hi string) bool {
		if hi == span.Lo || (kv.Span{Lo: lo, Hi: hi}).EndsAfter(span.Lo) {
			span.Lo = lo
		}
		return false
	})
	for next, found := s.next(span.Lo); found && (span.Hi == "" || next.Lo <= span.Hi); next, found = s.next(span.Lo) {
		s.ends.Delete(next.Lo)
		if !next.Within(span) {
			span.Hi = next.Hi
		}
	}
	s.ends.Set(span.Lo, span.Hi)
}

// parts cuts a span at the borders of the set. It yields each part in key order, and whether the set contains that
// part. The caller may add to the set between two parts.
func (s *spanSet) parts(span kv.Span) iter.Seq2[kv.Span, bool] {
	return func(yield func(kv.Span, bool) bool) {
		for rest := span; !rest.Empty(); {
			next, found := s.next(rest.Lo)
			part := rest
			border := next.Lo
			contained := found && next.Lo <= rest.Lo
			if contained {
				border = next.Hi
			}
			if found && border != "" && rest.EndsAfter(border) {
				part.Hi = border
			}
			if !yield(part, contained) || part.Hi == "" {
				return
			}
			rest.Lo = part.Hi
		}
	}
}
