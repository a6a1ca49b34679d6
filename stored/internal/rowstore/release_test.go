package rowstore

import (
	"errors"
	"slices"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

func TestPurgeReportsTheFailureOfAnyBatch(t *testing.T) {
	f, r := recordedFixture(t, 4) // the save has three steps
	p := purge{store: f.store, names: slices.Repeat([]engine.Version{{Key: []byte("p"), Stamp: 1}}, commitRowsMax+1)}
	err := p.release()
	if !errors.Is(err, syscall.EIO) || r.steps[len(r.steps)-1] != "purge index" {
		t.Errorf("got %v after the steps %q", err, r.steps)
	}
}
