package members

import (
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestURLsAreAdaptedToTheDialedAddress(t *testing.T) {
	balanced := [][]string{{"http://quartet:2379"}, nil}
	compact := [][]string{{"http://127.0.0.1:2391", "http://m1:2379"}, {"http://127.0.0.1:2392", "http://m2:2379"}}
	for _, c := range []struct {
		urls         [][]string
		dialed, want string
	}{
		{balanced, "quartet:2379", "[http://quartet:2379][]"},
		{balanced, "127.0.0.1:12379", "[http://127.0.0.1:12379][]"},
		{balanced, "[::1]:2379", "[http://[::1]:2379][]"},
		{balanced, "consensusd-1:0", "[http://quartet:2379][]"},
		{balanced, "consensusd-1:1", "[http://quartet:2379][]"},
		{balanced, "etcd", "[http://quartet:2379][]"},
		{compact, "localhost:2392", "[http://127.0.0.1:2391][http://127.0.0.1:2392]"},
		{compact, "m2:2379", "[http://m1:2379][http://m2:2379]"},
		{compact, "tunnel:2391", "[http://tunnel:2391][http://tunnel:2391]"},
		{[][]string{compact[0], {"http://127.0.0.1:2392"}}, "m1:2379", "[http://m1:2379][http://127.0.0.1:2392]"},
		{[][]string{{"unix://localhost:2379"}, nil}, "localhost:2379", "[unix://localhost:2379][]"},
		{compact, "", "[http://127.0.0.1:2391 http://m1:2379][http://127.0.0.1:2392 http://m2:2379]"},
	} {
		list := []*etcdserverpb.Member{{ClientURLs: c.urls[0]}, {ClientURLs: c.urls[1]}}
		adaptURLs(list, c.dialed)
		if got := fmt.Sprint(list[0].ClientURLs) + fmt.Sprint(list[1].ClientURLs); got != c.want {
			t.Errorf("%v at %q: listed %s, want %s", c.urls, c.dialed, got, c.want)
		}
	}
}
