package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
)

// memberState is a Checker with fixed results.
type memberState struct {
	repairing    bool
	read, behind error
	stall        string
}

func (s memberState) MustKeepRunning(context.Context) bool                      { return s.repairing }
func (s memberState) CaughtUp(context.Context, rpc.Reached) error               { return s.behind }
func (s memberState) Read(context.Context, bool) (rpc.Reached, error)           { return rpc.Reached{}, s.read }
func (memberState) Alarms(context.Context) ([]*etcdserverpb.AlarmMember, error) { return nil, nil }
func (s memberState) RestartIsUseless(context.Context) bool                     { return s.repairing }
func (memberState) Unreachable() string                                         { return "" }
func (memberState) Cause(context.Context) string                                { return "" }
func (s memberState) WriteStall(context.Context) string                         { return s.stall }
func (memberState) HasLeader() bool                                             { return true }
func (memberState) HasLessor(context.Context) bool                              { return true }
func (memberState) IsLearner() bool                                             { return false }
func (memberState) Count(string, string, bool)                                  {}

func TestMemberUnderRepairIsAliveButNotReady(t *testing.T) {
	failed := errors.New("failed")
	routes := func(s memberState) http.Handler { return NewMetrics(Deps{Health: s, Metrics: http.NotFoundHandler()}) }
	for name, c := range map[string]struct {
		handler      http.Handler
		alive, ready int
	}{
		"healthy":              {routes(memberState{}), 200, 200},
		"stuck":                {routes(memberState{read: failed}), 503, 503},
		"fenced":               {routes(memberState{repairing: true, read: failed}), 200, 503},
		"served by the others": {routes(memberState{behind: failed}), 200, 503},
		"without a log":        {NewStandby(Config{}, nil, failed.Error), 200, 503},
	} {
		if name == "served by the others" {
			w := httptest.NewRecorder()
			if c.handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/readyz?exclude=linearizable_read", nil)); w.Code != http.StatusOK {
				t.Errorf("a probe that needs no quorum gets status %d", w.Code)
			}
		}
		for path, want := range map[string]int{"/livez": c.alive, "/health?serializable=true": c.alive, "/readyz": c.ready, "/health": c.ready} {
			w := httptest.NewRecorder()
			c.handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
			if w.Code != want {
				t.Errorf("%s: %s returns %d, want %d", name, path, w.Code, want)
			}
		}
	}
}

func TestStalledWritesFailOnlyHealth(t *testing.T) {
	routes := NewMetrics(Deps{Health: memberState{stall: "why"}, Metrics: http.NotFoundHandler()})
	for path, want := range map[string]string{
		"/health": "NOWRITES:why", "/health?exclude=NOWRITES": `"true"`, "/health?serializable=true": `"true"`, "/readyz": "ok", "/livez": "ok",
	} {
		w := httptest.NewRecorder()
		routes.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s returns %s, want %s", path, w.Body, want)
		}
	}
}

// failover is a member whose read waits for a new leader, which commits no writes.
type failover struct {
	memberState
	elected atomic.Bool
}

func (f *failover) Read(context.Context, bool) (rpc.Reached, error) {
	synctest.Wait()
	f.elected.Store(true)
	return rpc.Reached{}, nil
}

func (f *failover) WriteStall(context.Context) string {
	if f.elected.Load() {
		return "the disk is full"
	}
	return ""
}

func TestHealthAsksTheLeaderThatHasServedItsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reason := checks{&failover{}}.unhealthy(t.Context(), nil, false)
		if reason != "NOWRITES:the disk is full" {
			t.Errorf("the reason is %q", reason)
		}
	})
}

// sharedRead is a member that has caught up only with the position of its linearizable read.
type sharedRead struct{ memberState }

func (sharedRead) Read(_ context.Context, serializable bool) (rpc.Reached, error) {
	if serializable {
		return rpc.Reached{Member: 2}, nil
	}
	return rpc.Reached{Member: 1}, nil
}

func (sharedRead) CaughtUp(_ context.Context, read rpc.Reached) error {
	if read.Member != 1 {
		return fmt.Errorf("read at member %d", read.Member)
	}
	return nil
}

func TestCaughtUpUsesOnlyTheLinearizableReadOfItsOwnRequest(t *testing.T) {
	routes := NewMetrics(Deps{Health: sharedRead{}, Metrics: http.NotFoundHandler()})
	for _, c := range [][2]string{{"/health", `"true"`}, {"/readyz?verbose", "[+]caught_up ok"}, {"/readyz/caught_up", "read at member 0"}} {
		path, want := c[0], c[1]
		w := httptest.NewRecorder()
		routes.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s returns %s, want %s", path, w.Body, want)
		}
	}
}
