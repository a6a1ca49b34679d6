package httpapi

import (
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/health"
)

func TestScrapesTakeTurnsButBlockNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var begun atomic.Int64
		handler := NewMetrics(Deps{Health: &health.Checks{}, Metrics: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			begun.Add(1)
			time.Sleep(time.Hour) // the client does not read
		})})
		var scrapes sync.WaitGroup
		defer scrapes.Wait()
		for range 20 {
			scrapes.Go(func() {
				handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/metrics", nil))
			})
		}
		synctest.Wait()
		first := begun.Load()
		time.Sleep(time.Minute)
		if first != 4 || begun.Load() != 20 {
			t.Errorf("%d scrapes began at once, and %d within a minute", first, begun.Load())
		}
	})
}
