package gatewayd

import (
	"log/slog"
	"reflect"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

// A gateway names no caller until it learns that auth is enabled. The stores must not take such a command for a daemon's.
func TestCommandWithoutACallerIsAnonymous(t *testing.T) {
	b := newBackend(Config{}, Deps{Log: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry()}, cluster.New(cluster.Config{}), "g", 1)
	caller := reflect.ValueOf(b.session).Elem().FieldByName("config").FieldByName("Caller")
	if !caller.Equal(reflect.ValueOf(auth.Anonymous)) {
		t.Errorf("the session's caller is %v", caller)
	}
}
