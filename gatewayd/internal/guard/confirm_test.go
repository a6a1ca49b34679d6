package guard

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/edge"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/store"
)

// outage is a cluster whose stores answer nothing until it is over, and then "no change".
type outage struct{ over atomic.Bool }

func (*outage) View() cluster.View       { return cluster.View{} }
func (*outage) Changed() <-chan struct{} { return nil }

func (o *outage) Read(ctx context.Context, _ *storepb.ReadRequest, _ store.Floor) (store.Result, error) {
	if !o.over.Load() {
		<-ctx.Done()
	}
	return store.Result{ReadResult: &storepb.ReadResult{}}, ctx.Err()
}

func TestConfirmWaitsOnceForStoresThatAreGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stores outage
		g := New(Config{}, Deps{Edge: edge.New(edge.Config{Directory: &stores}), Reader: &stores})
		g.state.Store(&auth.State{Enabled: true})
		go g.Run(t.Context()) // whose question is never answered
		go g.RunRounds(t.Context())
		synctest.Wait()
		began := time.Now()
		for range 100 {
			if g.Confirm(t.Context()) {
				t.Fatal("confirmed by nobody")
			}
		}
		if took := time.Since(began); took != refreshSoonMax {
			t.Errorf("100 calls waited %v", took)
		}
		stores.over.Store(true)
		time.Sleep(2 * refreshSoonMax) // synctest's clock
		if !g.Confirm(t.Context()) {
			t.Error("not confirmed, though stores are back")
		}
	})
}
