package stored_test

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/errs"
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

// TestFailingDiskEndsAStoreThatIsToBeFilled: it must not try again for ever, as it does when
// a source fails.
func TestFailingDiskEndsAStoreThatIsToBeFilled(t *testing.T) {
	c := newCluster(t)
	c.write(c.start("source", config(stored.EngineMemory, "")).client)
	c.log.SetMembers(0, member(2, "source"))
	c.log.Truncate(uint64(c.log.Last().Index))
	for want, fail := range map[error]func(dir string) error{
		syscall.EIO:     func(string) error { return syscall.EIO },
		syscall.ENOTDIR: func(dir string) error { return errors.Join(os.RemoveAll(dir), os.WriteFile(dir, nil, 0o600)) },
	} {
		dir := t.TempDir()
		cfg := config(stored.EngineBadger, dir)
		wrap := func(e engine.Engine) engine.Engine { return closes{e, func() error { return fail(dir) }} }
		s, err := stored.New(cfg, stored.Deps{Dialer: c.fabric}.WithIndex(wrap))
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(c.ctx, 10*time.Second)
		defer cancel()
		if err := s.Run(ctx); !errors.Is(err, want) {
			t.Errorf("it ends with %v, want %v", err, want)
		}
	}
}
