package stored_test

import (
	"errors"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// A store that is being filled gives nothing to others, and nobody asks it to.
func TestStoreBeingFilledIsNoSource(t *testing.T) {
	c := newCluster(t)
	reached, asked := make(chan struct{}, 100), make(chan string, 100)
	var whole atomic.Bool
	c.spoil = func(s storepb.StoreServer) storepb.StoreServer { return either{s, stuck{s, reached}, &whole} }
	source := c.start("source", config(stored.EngineMemory, ""))
	c.write(source.client)
	c.log.SetMembers(0, member(2, "source"), member(3, "half"))
	c.log.Truncate(uint64(c.log.Last().Index))

	c.spoil = func(s storepb.StoreServer) storepb.StoreServer { return witness{s, "half", asked} }
	half := c.start("half", config(stored.EngineBadger, t.TempDir()))
	<-reached
	if stream, err := half.client.Export(c.ctx, &storepb.ExportRequest{}); err != nil {
		t.Fatal(err)
	} else if _, err := stream.Recv(); !errors.Is(err, errs.ErrNotReady) {
		t.Errorf("it answers %v", err)
	}
	<-asked // by this test
	whole.Store(true)
	c.spoil = nil
	third := c.start("third", config(stored.EngineMemory, ""))
	c.revision(third.client)
	c.sameRows(source.client, third.client)
	if len(asked) > 0 {
		t.Errorf("%s was asked for its state", <-asked)
	}
}

// closes is an engine whose disk goes bad as it is closed.
type closes struct {
	engine.Engine
	badly func() error
}

func (c closes) Close() error { return errors.Join(c.Engine.Close(), c.badly()) }

// An engine that cannot be closed may still write, so this process must not replace its files.
func TestFailingDiskEndsAStoreThatIsToBeFilled(t *testing.T) {
	c := newCluster(t)
	c.write(c.start("source", config(stored.EngineMemory, "")).client)
	c.log.SetMembers(0, member(2, "source"))
	c.log.Truncate(uint64(c.log.Last().Index))
	wrap := func(e engine.Engine) engine.Engine { return closes{e, func() error { return syscall.EIO }} }
	s, err := stored.New(config(stored.EngineBadger, t.TempDir()), stored.Deps{Dialer: c.fabric}.WithIndex(wrap))
	must(t, err)
	if err := s.Run(c.ctx); !errors.Is(err, syscall.EIO) {
		t.Errorf("Run returned %v", err)
	}
}
