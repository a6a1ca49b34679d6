package console

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestReadsNeedANameThatNoOtherSiteControls(t *testing.T) {
	for _, c := range []struct {
		console string
		browser bool
		want    int
	}{
		{"http://127.0.0.1:2378", true, http.StatusOK},
		{"http://localhost:40123", true, http.StatusOK},
		{"http://console.example", true, http.StatusOK},
		{"https://other.example", true, http.StatusOK},
		{"http://container:2378", false, http.StatusOK},
		{"http://container:2378", true, http.StatusMisdirectedRequest},
		{"http://other.example", false, http.StatusMisdirectedRequest},
		{"http://other.:2378", false, http.StatusMisdirectedRequest},
	} {
		r := httptest.NewRequest(http.MethodGet, c.console+"/api/settings", nil)
		if c.browser {
			r.Header.Set("Accept-Language", "en")
		}
		w := httptest.NewRecorder()
		New(writable, Deps{}).ServeHTTP(w, r)
		if w.Code != c.want {
			t.Errorf("%+v: got %d", c, w.Code)
		}
	}
}

func TestPageIsServedUnderAnyName(t *testing.T) {
	w := httptest.NewRecorder()
	New(writable, Deps{}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://other.example/", nil))
	if w.Code != http.StatusOK {
		t.Errorf("got %d", w.Code)
	}
}
