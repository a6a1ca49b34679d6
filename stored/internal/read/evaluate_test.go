package read

import (
	"io"
	"log/slog"
	"testing"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
)

type failingEngine struct {
	engine.Engine
	err error
}

func (e failingEngine) Get([]byte, engine.Stamp) ([]byte, engine.Stamp, error) { return nil, 0, e.err }

func TestFailureOfTheEngineSendsTheAskerToAnotherStore(t *testing.T) {
	for _, err := range []error{engine.ErrClosed, io.ErrUnexpectedEOF} {
		state := mvcc.New(nil, failingEngine{err: err}, mvcc.View{})
		state.SetAuth(auth.New())
		var result storepb.ReadResult
		NewServer(state, slog.New(slog.DiscardHandler), Metrics{}).evaluate(t.Context(), &storepb.ReadRequest{Kind: storepb.ReadRequest_LEASE}, &result)
		if result.Error != errs.Text(errs.ErrNotReady) {
			t.Errorf("%v is told as %q", err, result.Error)
		}
	}
}
