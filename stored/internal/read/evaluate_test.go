package read

import (
	"io"
	"log/slog"
	"testing"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

type failingEngine struct {
	engine.Engine
	err error
}

func (e failingEngine) Scan([]byte, []byte, engine.Stamp, func(engine.Row) bool) error { return e.err }

func TestFailureOfTheEngineSendsTheAskerToAnotherStore(t *testing.T) {
	for _, err := range []error{engine.ErrClosed, engine.ErrCorrupt, io.ErrUnexpectedEOF} {
		disk := rowstoretest.Memory(t)
		rows := disk.Open(t)
		must(t, rows.Append(engine.Row{Key: row.LeaseKey(0), Value: new(row.Lease).Encode()}))
		must(t, rows.Checkpoint(engine.Position{}))
		disk.WrapIndex(func(e engine.Engine) engine.Engine { return failingEngine{e, err} })
		state := mvcc.New(nil, disk.Open(t), mvcc.View{})
		state.SetAuth(auth.New())
		result := NewServer(state, 1<<30, slog.New(slog.DiscardHandler), Metrics{}).evaluate(t.Context(), &storepb.ReadRequest{Kind: storepb.ReadRequest_LEASE})
		if result.Error != errs.Text(errs.ErrNotReady) {
			t.Errorf("%v is told as %q", err, result.Error)
		}
	}
}
