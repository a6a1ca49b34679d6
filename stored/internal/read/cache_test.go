package read

import (
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply/applytest"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// The gateway repeats a large range as a scan. If both attempts counted, one pass over pages would displace hot values.
func TestOnlyAFinishedRangeFillsTheValueCache(t *testing.T) {
	s := applytest.Load(t, rowstoretest.Memory(t).Open(t))
	s.Keyspace.Filled(0)
	for i := range 500 {
		s.Apply(storetest.Put(fmt.Sprint("k", i), strings.Repeat("v", 1000)))
	}
	server := NewServer(s.State, 1<<30, nil, Metrics{})
	for _, limit := range []int64{500, 10} {
		request := &etcdserverpb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: limit}
		result, _, err := server.ranged(request, &budget{ctx: t.Context(), bytes: SmallBytesMax, keys: shortKeysMax}, nil)
		must(t, err)
		first, _, _ := s.Keyspace.Get([]byte("k0"))
		if result.Large != (limit == 500) || first.ValueOmitted != result.Large {
			t.Errorf("limit %d: Large = %t and ValueOmitted = %t", limit, result.Large, first.ValueOmitted)
		}
	}
}
