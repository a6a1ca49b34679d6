package publish

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

type downBus struct{}

func (downBus) Publish(context.Context, *buspb.Batch) error { return errors.New("down") }

func TestOnlyALastingOutageIsLogged(t *testing.T) {
	var log strings.Builder
	var now clock.Manual
	p := &Publisher{Bus: downBus{}, Clock: &now, Log: slog.New(slog.NewTextHandler(&log, nil)), Failed: prometheus.NewCounter(prometheus.CounterOpts{Name: "failed"})}
	var o outage
	for i, want := range []int{0, 0, 1, 1} {
		p.publish(t.Context(), &buspb.Batch{}, &o)
		if got := strings.Count(log.String(), "WARN"); got != want {
			t.Errorf("%d warnings after failure %d, want %d", got, i+1, want)
		}
		now.Advance(outageWarnAfter / 2)
	}
}
