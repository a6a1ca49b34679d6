package httpapi

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestRequestsNeedAnAllowedHostOriginAndCertificate(t *testing.T) {
	const page = "https://page.example"
	for _, c := range []struct {
		url, origin, commonName string
		namesUsers              bool
		want                    int
	}{
		{url: "http://localhost:2379/v3/kv/put", origin: page, want: http.StatusNotFound},
		{url: "http://localhost/v3/kv/put", origin: page + ".test", want: http.StatusNotFound},
		{url: "http://localhost.test/v3/kv/put", want: http.StatusMisdirectedRequest},
		{url: "https://localhost.test/v3/kv/put", commonName: "root", want: http.StatusNotFound},
		{url: "https://localhost/v3/kv/put", namesUsers: true, want: http.StatusNotFound},
		{url: "https://localhost/health", commonName: "root", namesUsers: true, want: http.StatusNotFound},
		{url: "https://localhost/v3beta/kv/put", commonName: "root", namesUsers: true, want: http.StatusBadRequest},
	} {
		a := &access{
			config:     Config{CORS: []string{page}, HostWhitelist: []string{"localhost"}},
			namesUsers: func() bool { return c.namesUsers }, next: http.NotFoundHandler(),
		}
		r := httptest.NewRequest(http.MethodPost, c.url, nil)
		w := httptest.NewRecorder()
		r.Header.Set("Origin", c.origin)
		if r.TLS != nil {
			r.TLS.VerifiedChains = [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: c.commonName}}}}
		}
		a.ServeHTTP(w, r)
		if w.Code != c.want || (w.Header().Get("Access-Control-Allow-Origin") != "") != (c.origin == page) {
			t.Errorf("%+v: got %d with %v", c, w.Code, w.Header())
		}
	}
}

func TestWildcardAllowsEveryPreflight(t *testing.T) {
	w := httptest.NewRecorder()
	a := &access{config: Config{CORS: []string{"*"}, HostWhitelist: []string{"*"}}, next: http.NotFoundHandler()}
	a.ServeHTTP(w, httptest.NewRequest(http.MethodOptions, "http://localhost/v3/kv/put", nil))
	if w.Code != http.StatusOK || w.Header().Get("Access-Control-Allow-Origin") != "*" {
		t.Errorf("got %d with %v", w.Code, w.Header())
	}
}
