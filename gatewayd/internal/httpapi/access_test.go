package httpapi

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestRequestsNeedAnAllowedHostOriginAndCertificate(t *testing.T) {
	const page = "https://page.example"
	for _, c := range []struct {
		url, origin, commonName string
		namesUsers              bool
		want                    int
	}{
		{url: "http://localhost:2379/v3/kv/put", origin: page, want: http.StatusNotFound},
		{url: "http://localhost/v3/kv/put", origin: page + ".test", want: http.StatusForbidden},
		{url: "http://localhost.test/v3/kv/put", want: http.StatusMisdirectedRequest},
		{url: "https://localhost.test/v3/kv/put", commonName: "root", want: http.StatusNotFound},
		{url: "https://localhost/v3/kv/put", namesUsers: true, want: http.StatusNotFound},
		{url: "https://localhost/health", commonName: "root", namesUsers: true, want: http.StatusNotFound},
		{url: "https://localhost/v3beta/kv/put", commonName: "root", namesUsers: true, want: http.StatusBadRequest},
	} {
		config := Config{CORS: []string{" https://Page.example/"}, HostWhitelist: []string{"localhost"}}
		a := newAccess(config, func() bool { return c.namesUsers }, http.NotFoundHandler())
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

// The headers are those that the named programs send.
func TestDefaultsRefuseOtherSitesAndNoProgram(t *testing.T) {
	const (
		socket    = "Connection: Upgrade|Upgrade: websocket|"
		chromium  = "User-Agent: Mozilla/5.0|Accept-Language: en|"
		crossSite = chromium + "Sec-Fetch-Site: cross-site|Sec-Fetch-Mode: no-cors|"
		served    = ""
	)
	for name, c := range map[string]struct{ request, headers, flag string }{
		"curl":                      {"POST http://quartet:2379", "", served},
		"PowerShell":                {"POST http://db.example", "User-Agent: Mozilla/5.0 PowerShell/7", served},
		"Prometheus":                {"GET http://db.example", "User-Agent: Prometheus/3|Accept-Encoding: gzip", served},
		"Node.js":                   {"GET http://db.example", "User-Agent: node|Accept-Language: *|Sec-Fetch-Mode: cors", served},
		"Deno":                      {"POST http://db.example", "User-Agent: Deno/2|Accept-Language: *", served},
		"websocket-client":          {"GET http://db.example:2379", socket + "Origin: http://db.example:2379", served},
		"URL as the origin":         {"GET http://quartet:2379", socket + "Origin: ws://quartet:2379/v3/watch", served},
		"origin without a port":     {"GET http://Quartet:80", socket + "Origin: http://quartet", served},
		"origin without a scheme":   {"GET http://quartet:2379", socket + "Origin: quartet:2379", served},
		"x/net/websocket":           {"GET http://quartet:2379", socket + "Origin: http://localhost/", served},
		"wscat":                     {"GET http://db.example", socket + "Origin: http://127.0.0.1:8080", served},
		"WebSocket of Node.js":      {"GET http://db.example", socket + "User-Agent: node|Accept-Language: *|Sec-Fetch-Mode: websocket", served},
		"Java":                      {"POST http://db.example", "User-Agent: Java-http-client/17|Connection: Upgrade|Upgrade: h2c", served},
		"Postman":                   {"POST http://db.example", "User-Agent: PostmanRuntime/7|Cache-Control: no-cache", served},
		"imitation of a browser":    {"POST http://db.example", chromium, served},
		"WebSocket through a proxy": {"GET http://localhost:2379", socket + "Origin: https://site.example", "--cors"},
		"WebSocket of a file":       {"GET http://localhost:2379", socket + "Origin: null", "add its origin to --cors"},
		"rebound, renamed browser":  {"GET http://site.example", socket + "Accept-Language: en|Origin: http://site.example", "--host-whitelist"},
		"origin with a wildcard":    {"POST http://localhost:2379", "Origin: http://a,*", "add its origin to --cors"},
		"WebSocket of another port": {"GET http://localhost:2379", socket + chromium + "Origin: http://localhost:3000", "--cors"},
		"link":                      {"GET http://127.0.0.1:2379", crossSite, served},
		"browser at own name":       {"GET http://DB.own:2379", chromium, served},
		"browser under loopback":    {"GET http://app.localhost", chromium, served},
		"browser with TLS":          {"POST https://db.example", chromium + "Origin: https://db.example", served},
		"form":                      {"POST http://127.0.0.1:2379", crossSite + "Origin: https://site.example", "--cors"},
		"hidden origin":             {"POST http://10.0.0.1:2379", chromium + "Origin: null", "add its origin to --cors"},
		"other port":                {"POST http://localhost:2379", chromium + "Origin: http://localhost:3000", "--cors"},
		"preflight":                 {"OPTIONS http://localhost:2379", chromium + "Origin: https://site.example", "--cors"},
		"WebSocket":                 {"GET https://db.example", socket + chromium + "Origin: https://site.example", "--cors"},
		"rebound POST":              {"POST http://site.example:2379", "Origin: http://site.example:2379", "--host-whitelist"},
		"rebound WebSocket":         {"GET http://site.example", socket + chromium + "Origin: http://site.example", "--host-whitelist"},
		"rebound disguised GET":     {"GET http://site.example", "User-Agent: curl|Accept-Language: ", "--host-whitelist"},
		"rebound like localhost":    {"GET http://notlocalhost", chromium, "--host-whitelist"},
	} {
		method, url, _ := strings.Cut(c.request, " ")
		r := httptest.NewRequest(method, url+"/v3/watch", nil)
		for line := range strings.SplitSeq(c.headers, "|") {
			key, value, _ := strings.Cut(line, ": ")
			r.Header.Set(key, value)
		}
		w := httptest.NewRecorder()
		a := newAccess(Config{Hosts: []string{"*", " db.own:2379"}}, func() bool { return false }, http.NotFoundHandler())
		a.ServeHTTP(w, r)
		if (w.Code == http.StatusNotFound) != (c.flag == served) || !strings.Contains(w.Body.String(), c.flag) {
			t.Errorf("%s: got %d, %s", name, w.Code, w.Body)
		}
		if w.Header().Get("Access-Control-Allow-Origin") != "" {
			t.Errorf("%s: a page may read the response", name)
		}
	}
}

func TestOnlyRoutesWithKeysOrEffectsAreGuarded(t *testing.T) {
	a := newAccess(Config{}, func() bool { return false }, http.NotFoundHandler())
	for path, guarded := range map[string]bool{
		"/": false, "/health": false, "/livez": false, "/readyz/caught_up": false, "/version": false, "/metrics": false, "/debug/vars": true,
		"/v3/watch": true, "/v3beta/watch": true, "/%763/watch": true, "/debug/pprof/trace": true,
	} {
		for _, origin := range []string{"", "https://uptime.example"} {
			r := httptest.NewRequest(http.MethodGet, "http://db.example"+path, nil)
			r.Header = http.Header{"User-Agent": {"Mozilla/5.0"}, "Accept-Language": {"en"}, "Origin": {origin}}
			w := httptest.NewRecorder()
			a.ServeHTTP(w, r)
			if (w.Code != http.StatusNotFound) != guarded || w.Header().Get("Access-Control-Allow-Origin") != "" {
				t.Errorf("%s from %q: got %d with %v", path, origin, w.Code, w.Header())
			}
		}
	}
}

func TestFloodOfRefusalsLeavesAShortLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		a := newAccess(Config{Log: slog.New(slog.NewJSONHandler(&log, nil))}, func() bool { return false }, http.NotFoundHandler())
		post := func(host, origin string) {
			r := httptest.NewRequest(http.MethodPost, "http://"+host+"/v3/kv/put", nil)
			r.Header.Set("Origin", origin)
			a.ServeHTTP(httptest.NewRecorder(), r)
		}
		for range 100 {
			post("localhost", "http://\u009b"+strings.Repeat("x", 1<<16))
		}
		post("db.example", "http://db.example")
		time.Sleep(time.Minute)
		post("localhost", "http://later.example")
		text := log.String()
		if strings.Count(text, "\n") != 5 || len(text) > 4000 || strings.Contains(text, "\u009b") ||
			!strings.Contains(text, "--host-whitelist='*,db.example'") || !strings.Contains(text, "--cors=http://later.example") {
			t.Errorf("the log is\n%.5000s", text)
		}
	})
}
