package follow

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestAuthStatusWaitsForTheClusterVersion(t *testing.T) {
	for _, c := range []struct {
		member, cluster string
		want            bool
	}{
		{"3.4.23", "3.4.0", false},
		{"3.5.21", "3.4.0", false},
		{"3.5.21", "not_decided", false},
		{"3.5.21", "3.5.0", true},
		{"3.6.0", "", true},
	} {
		web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"etcdserver":%q,"etcdcluster":%q}`, c.member, c.cluster)
		}))
		defer web.Close()
		server := startFake(t, 1)
		server.version.Store(c.member)
		s := server.open(t)
		m, err := s.dial(t.Context(), server.endpoint)
		must(t, err)
		m.endpoint = web.Listener.Addr().String()
		if got, err := s.supportsAuthStatus(t.Context(), m); err != nil || got != c.want {
			t.Errorf("%+v: got %t, %v", c, got, err)
		}
		m.close()
	}
}
