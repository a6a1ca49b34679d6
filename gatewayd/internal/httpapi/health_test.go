package httpapi

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
)

// unreadableStore is a Checker whose reads fail.
type unreadableStore struct {
	Checker
	fenced bool
}

func (s unreadableStore) Fenced(context.Context) bool    { return s.fenced }
func (unreadableStore) Read(context.Context, bool) error { return errors.New("no store responds") }
func (unreadableStore) Count(string, string, bool)       {}

func TestFencedStoreIsAliveButNotReady(t *testing.T) {
	for _, c := range []struct {
		fenced bool
		path   string
		want   int
	}{{true, "/livez", 200}, {true, "/readyz/serializable_read", 503}, {false, "/livez", 503}} {
		w := httptest.NewRecorder()
		NewMetrics(Deps{Health: unreadableStore{fenced: c.fenced}, Metrics: http.NotFoundHandler()}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, c.path, nil))
		if w.Code != c.want {
			t.Errorf("%+v: got status %d", c, w.Code)
		}
	}
}
