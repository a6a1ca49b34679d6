package cache

import (
	"fmt"
	"runtime"
	"testing"
	"weak"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

// TestRemovedSegmentsFreeTheirValues removes segments from trees that have split their nodes, and that are still in use.
func TestRemovedSegmentsFreeTheirValues(t *testing.T) {
	const count = 1000
	const valueBytes = 1 << 10
	all := newSegments(1 << 30)
	values := make(map[string]weak.Pointer[byte])
	for i := range count {
		key := fmt.Appendf(nil, "%04d", i*7%count)
		value := make([]byte, valueBytes)
		values[string(key)] = weak.Make(&value[0])
		all.add(kv.SpanOf(key, nil), []keyspace.Item{{Key: key, Value: value}}, moment(i))
	}
	all.dropIf(func(s kv.Span) bool { return s.Lo[3] == '0' })
	runtime.GC()
	for key, value := range values {
		cached := all.containing(key) != nil
		if cached != (value.Value() != nil) {
			t.Errorf("%s: cached is %v, but in memory is %v", key, cached, !cached)
		}
	}
}
