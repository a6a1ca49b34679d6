package kv

import (
	"cmp"
	"slices"
)

// Span is the keys from Lo up to, but excluding, Hi. An empty Hi is no bound.
type Span struct{ Lo, Hi string }

// SpanOf returns the span that etcd's key and range_end name. It copies both.
func SpanOf(key, end []byte) Span {
	lo, hi, single := Bounds(key, end)
	if single {
		next := string(key) + "\x00"
		return Span{next[:len(key)], next}
	}
	return Span{string(lo), string(hi)}
}

// Wire returns etcd's key and range_end for the span.
func (s Span) Wire() (key, end []byte) {
	if s.Single() {
		return []byte(s.Lo), nil
	}
	return []byte(s.Lo), []byte(cmp.Or(s.Hi, "\x00"))
}

// Contains reports whether a key is in the span.
func (s Span) Contains(key []byte) bool {
	return string(key) >= s.Lo && (s.Hi == "" || string(key) < s.Hi)
}

// EndsAfter reports whether the span's upper bound is above a key.
func (s Span) EndsAfter(key string) bool { return s.Hi == "" || s.Hi > key }

// Within reports whether the span's bounds lie within those of another span.
func (s Span) Within(o Span) bool {
	return s.Lo >= o.Lo && (o.Hi == "" || (s.Hi != "" && s.Hi <= o.Hi))
}

// Empty reports whether the span can contain no key.
func (s Span) Empty() bool { return !s.EndsAfter(s.Lo) }

// Single reports whether the span can contain only the key Lo.
func (s Span) Single() bool {
	n := len(s.Lo)
	return len(s.Hi) == n+1 && s.Hi[n] == 0 && s.Hi[:n] == s.Lo
}

// Union returns the fewest spans that contain the same keys, in key order. It reuses the slice.
func Union(spans []Span) []Span {
	slices.SortFunc(spans, func(a, b Span) int { return cmp.Compare(a.Lo, b.Lo) })
	union := spans[:0]
	for _, s := range spans {
		last := len(union) - 1
		switch {
		case s.Empty():
		case last < 0 || (union[last].Hi != "" && union[last].Hi < s.Lo):
			union = append(union, s)
		case !s.Within(union[last]):
			union[last].Hi = s.Hi
		}
	}
	return union
}
