package cluster

import (
	"io"
	"log/slog"
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/version"
)

func TestOldestProtocol(t *testing.T) {
	own := version.Protocol()
	for name, c := range map[string]struct {
		members  []uint32
		beats    []beat
		oldest   uint32
		complete bool
	}{
		"upgraded":             {[]uint32{own, own}, []beat{{protocol: 1}, {protocol: own}}, own, true},
		"older member":         {[]uint32{2, own}, []beat{{protocol: own}}, 2, true},
		"one never started":    {[]uint32{own, 0}, []beat{{protocol: own}}, own, true},
		"none started":         {[]uint32{0}, []beat{{protocol: own}}, own, false},
		"older store, stopped": {[]uint32{own}, []beat{{protocol: 1}, {err: io.EOF}}, 1, true},
		"store not yet heard":  {[]uint32{own}, nil, own, false},
		"unreachable store":    {[]uint32{own}, []beat{{err: io.EOF}}, own, true},
	} {
		d := New(Config{Log: slog.New(slog.DiscardHandler)})
		d.mu.stores = stores{1: {}}
		for _, b := range c.beats {
			b.store = d.mu.stores[1]
			d.onBeat(t.Context(), b)
		}
		var view View
		for _, protocol := range c.members {
			view.Members = append(view.Members, Member{Member: &consensuspb.Member{Protocol: protocol}})
		}
		d.publish(view)
		oldest, complete := d.OldestProtocol()
		if oldest != c.oldest || complete != c.complete {
			t.Errorf("%s: got %d, %t", name, oldest, complete)
		}
	}
}
