package outcome

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

type recordingStream struct {
	grpc.ServerStream
	ctx      context.Context
	outcomes []*storepb.Outcome
}

func (s *recordingStream) Context() context.Context { return s.ctx }

func (s *recordingStream) Send(b *storepb.OutcomeBatch) error {
	s.outcomes = append(s.outcomes, b.Outcomes...)
	return nil
}

func TestAwaitedOutcomesOutliveASmallLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, outcomes, awaited, unattended = 1 << 20, 8, 7, 8
		gauge := prometheus.NewGauge(prometheus.GaugeOpts{Name: "unused"})
		open := []Effect{{Kind: Opened, Session: awaited, Nonce: "a"}, {Kind: Opened, Session: unattended, Nonce: "u"}}
		h, stream := NewHub(limit, open, Metrics{Bytes: gauge, Streams: gauge, Lost: gauge}), &recordingStream{ctx: t.Context()}
		go h.Serve(&storepb.OutcomesRequest{Session: awaited}, stream, func(context.Context, uint64) error { return nil })
		synctest.Wait()
		var effects []Effect
		for seq := uint64(1); seq <= outcomes; seq++ {
			o := Outcome{Seq: seq, Body: make([]byte, seq*limit/4)}
			effects = append(effects, Effect{Kind: Decided, Session: awaited, Outcome: o}, Effect{Kind: Decided, Session: unattended, Outcome: o})
		}
		h.Apply(effects, nil, 1)
		synctest.Wait()
		for _, o := range stream.outcomes {
			if len(o.Body) == 0 {
				t.Errorf("outcome %d has no body: %v %s", o.Seq, o.Fate, o.Error)
			}
		}
		if h.Apply(nil, nil, 1); len(stream.outcomes) != outcomes || h.mu.bytes > limit {
			t.Errorf("%d outcomes were sent, and %d bytes are kept", len(stream.outcomes), h.mu.bytes)
		}
	})
}

func TestIdleStreamEndsAfterTheLastOutcomeOfAnEvictedSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gauge := prometheus.NewGauge(prometheus.GaugeOpts{Name: "unused"})
		h := NewHub(0, []Effect{{Kind: Opened, Session: 7, Nonce: "n"}}, Metrics{Bytes: gauge, Streams: gauge, Lost: gauge})
		stream, ended := &recordingStream{ctx: t.Context()}, make(chan error, 1)
		go func() {
			ended <- h.Serve(&storepb.OutcomesRequest{Session: 7}, stream, func(context.Context, uint64) error { return nil })
		}()
		synctest.Wait()
		h.Apply([]Effect{{Kind: Decided, Session: 7, Outcome: Outcome{Seq: 1}}, {Kind: Closed, Session: 7}}, nil, 1)
		synctest.Wait()
		select {
		case err := <-ended:
			if !errors.Is(err, errs.ErrUnknownSession) || len(stream.outcomes) != 1 {
				t.Errorf("the stream ended with %v after %d outcomes", err, len(stream.outcomes))
			}
		default:
			t.Error("the stream is still open")
		}
	})
}
