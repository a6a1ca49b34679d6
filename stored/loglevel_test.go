package stored_test

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/stored"
)

// logText collects the log of a store.
type logText struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logText) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logText) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func (l *logText) has(s string) bool { return strings.Contains(l.String(), s) }

func (c *cluster) startLogged(cfg stored.Config, now clock.Clock) (running, *logText) {
	log := &logText{}
	deps := stored.Deps{Dialer: c.fabric, Clock: now, Log: slog.New(slog.NewTextHandler(log, nil))}
	return startWith(c.t, c.log, cfg, deps, inprocServer), log
}

func TestTransferWarnsOnlyIfItReplacesData(t *testing.T) {
	c := newCluster(t)
	session := c.write(c.start("source", config(stored.EngineMemory, "")).client)
	c.log.SetMembers(0, member(2, "source"))
	cfg := config(stored.EngineBadger, t.TempDir())
	for _, hasData := range []bool{false, true} {
		session.Put("a", "1")
		c.log.Truncate(uint64(c.log.Last().Index))
		r, log := c.startLogged(cfg, clock.Real())
		c.revision(r.client)
		r.stop()
		if !log.has("state transfer finished") || log.has("level=WARN") != hasData {
			t.Errorf("the store had data: %v; its log:\n%s", hasData, log)
		}
	}
}

func TestShutdownDuringTransferDoesNotWarn(t *testing.T) {
	c := newCluster(t)
	reached := make(chan struct{}, 100)
	c.spoil = func(s storepb.StoreServer) storepb.StoreServer { return stuck{s, reached} }
	c.write(c.start("source", config(stored.EngineMemory, "")).client)
	c.log.SetMembers(0, member(2, "source"))
	c.log.Truncate(uint64(c.log.Last().Index))
	r, log := c.startLogged(config(stored.EngineMemory, ""), clock.Real())
	<-reached
	r.stop()
	if log.has("level=WARN") {
		t.Errorf("the log has a warning:\n%s", log)
	}
}

func TestEmptyStoreWarnsOnlyAboutALastingLackOfSources(t *testing.T) {
	c := newCluster(t)
	c.log.Append(nil)
	c.log.Truncate(uint64(c.log.Last().Index))
	var now clock.Manual
	_, log := c.startLogged(config(stored.EngineMemory, ""), &now)
	c.waitUntil("an attempt has failed", func() bool { return log.has("can serve as the source") })
	if log.has("level=WARN") {
		t.Errorf("the log has a warning:\n%s", log)
	}
	now.Advance(time.Minute)
	c.waitUntil("the store warns", func() bool { return log.has("level=WARN") })
}
