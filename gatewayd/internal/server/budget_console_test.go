package server

import (
	"bytes"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/services/lib/errs"
)

// inConsole runs a test on the paths that a browser takes.
func inConsole(t *testing.T, test func(t *testing.T, g *budgeted)) {
	onPaths(t, map[string]path{"HTTP/1": paths["JSON"], "HTTP/2": paths["JSON over HTTP/2"]}, test)
}

// askConsole sends a request, and never reads the body of a successful response.
func (c *client) askConsole(method, path string, body []byte) error {
	r, err := http.NewRequestWithContext(c.t.Context(), method, "http://localhost/api/"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Origin", "https://localhost")
	response, err := c.http.Do(r)
	if err != nil {
		return err
	}
	c.t.Cleanup(func() { response.Body.Close() })
	switch response.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusTooManyRequests:
		return errs.ErrRequestTooManyRequests
	}
	return fmt.Errorf("status %s", response.Status)
}

func TestConsoleRequestsBeyondTheBudgetAreRefused(t *testing.T) {
	for path, requests := range map[string]int{"events": 200, "value?key=k": 20} {
		t.Run(path, func(t *testing.T) {
			inConsole(t, func(t *testing.T, g *budgeted) {
				close(g.release)
				var l load
				c := g.client()
				l.start(requests, func() error { return c.askConsole(http.MethodGet, path, nil) })
				l.Wait()
				g.checkLimit()
				if l.succeeded.Load() == 0 || l.refused.Load() == 0 || l.failed.Load() > 0 {
					t.Errorf("%d requests succeeded, %d were refused, and %d failed", l.succeeded.Load(), l.refused.Load(), l.failed.Load())
				}
			})
		})
	}
}

func TestFewConsoleRequestsRunAtATime(t *testing.T) {
	inConsole(t, func(t *testing.T, g *budgeted) {
		var l load
		c := g.client()
		l.start(40, func() error { return c.askConsole(http.MethodGet, "key?key=k", nil) })
		synctest.Wait()
		first := g.serving.Load()
		time.Sleep(3 * time.Second)
		later := g.serving.Load()
		close(g.release)
		l.Wait()
		if first != 4 || later != 12 || l.refused.Load() != 40-later {
			t.Errorf("%d requests began at once, %d within 3 s, and %d were refused", first, later, l.refused.Load())
		}
	})
}

func TestConsoleUploadsTakeTurns(t *testing.T) {
	inConsole(t, func(t *testing.T, g *budgeted) {
		var l load
		c := g.client()
		l.start(10, func() error { return c.askConsole(http.MethodPut, "key?key=k&revision=0", randomValue(mib/2)) })
		l.Wait()
		if l.refused.Load() < 8 {
			t.Errorf("%d of 10 uploads were refused, with turns for 1.3 MiB", l.refused.Load())
		}
	})
}
