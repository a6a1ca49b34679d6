package consensusd_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// wipe empties the directory of a member that is down, but for the files that keep
// tells.
func (m *member) wipe(keep func(name string) bool) {
	m.cluster.t.Helper()
	files, err := os.ReadDir(m.cfg.DataDir)
	if err != nil {
		m.cluster.t.Fatal(err)
	}
	for _, f := range files {
		if !keep(f.Name()) {
			if err := os.RemoveAll(filepath.Join(m.cfg.DataDir, f.Name())); err != nil {
				m.cluster.t.Fatal(err)
			}
		}
	}
}

func nothing(string) bool { return false }

// mustNotStart holds that the member refuses to, and says what to do.
func (m *member) mustNotStart() {
	m.cluster.t.Helper()
	_, err := consensusd.New(m.cfg, consensusd.Deps{Log: discard, Metrics: newRegistry(), Dialer: m.gate})
	if !errors.Is(err, errs.ErrLogLost) || !strings.Contains(err.Error(), "quartet member replace") {
		m.cluster.t.Errorf("%s starts again with %v", m.addr, err)
	}
}

// Nobody but the own store is left to tell these that they had a log.
func TestOwnStoreTellsThatTheLogIsLost(t *testing.T) {
	for name, members := range map[string]int{"alone": 1, "most": 3} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, members)
			propose(t, c.leader(), "a", "b")
			for _, m := range c.members {
				c.eventually("delivery", func() bool { return m.store.has("b") })
			}
			for _, m := range c.members {
				m.kill()
			}
			lost := c.members[:members/2+1]
			for _, m := range lost {
				m.wipe(nothing)
				m.start()
			}
			for _, m := range lost {
				if err := <-m.ended; !errors.Is(err, errs.ErrLogLost) || !strings.Contains(err.Error(), "quartet member replace") {
					t.Errorf("%s ended with %v", m.addr, err)
				}
				m.clear()
				m.mustNotStart()
				if got := m.store.payloads(); len(got) != 2 {
					t.Errorf("its store has %q", got)
				}
			}
		})
	}
}

// A lone member's store is all that is left of it, and enough: also the next time, when the
// store is of a later epoch than a new log.
func TestLostLogGoesOnFromTheStore(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	m := c.leader()
	want := []string{"a", "b"}
	propose(t, m, want...)
	for _, next := range []string{"c", "d"} {
		m.halt()
		m.wipe(nothing)
		m.start()
		if err := <-m.ended; !errors.Is(err, errs.ErrLogLost) {
			t.Fatal(err)
		}
		m.clear()
		if r, err := consensusd.RepairLog(m.cfg.DataDir, nil, discard, nil); err == nil {
			t.Fatalf("repaired without a store: %+v", r)
		}
		at := m.store.position()
		if r, err := consensusd.RepairLog(m.cfg.DataDir, &consensuspb.DeliverStart{After: at.Proto()}, discard, nil); err != nil || r.Damage == nil || r.Last != uint64(at.Index) {
			t.Fatalf("%+v, %v; the store is at %v", r, err, at)
		}
		m.start()
		propose(t, c.leader(), next)
		if want = append(want, next); !slices.Equal(m.store.payloads(), want) {
			t.Errorf("it has %q", m.store.payloads())
		}
	}
}

func TestEmptiedDirectoryIsRefused(t *testing.T) {
	c := newCluster(t, 1)
	m := c.leader()
	propose(t, m, "a")
	m.halt()
	m.wipe(func(name string) bool { return name == "BEGUN" })
	m.store = newStore(m) // gone as well
	m.mustNotStart()
}

// A log of a release that did not write BEGUN, and one that was never finished.
func TestDirectoriesWithoutBegun(t *testing.T) {
	c := newCluster(t, 1)
	m := c.leader()
	propose(t, m, "a")
	m.halt()
	m.wipe(func(name string) bool { return name != "BEGUN" })
	m.start()
	propose(t, c.leader(), "b")
	m.halt()

	m.wipe(nothing)
	m.store = newStore(m)
	if err := os.WriteFile(filepath.Join(m.cfg.DataDir, "0000000000000001.seg.tmp"), []byte("half"), 0o600); err != nil {
		t.Fatal(err)
	}
	m.start()
	propose(t, c.leader(), "c")
}

// A new cluster waits for no store, and takes one that comes later, over a restart, too.
func TestNewClusterBeginsWithoutStores(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.halt()
		m.wipe(nothing)
		m.store = newStore(m)
		m.store.begins = make(chan struct{})
	}
	for range 2 {
		for _, m := range c.members {
			m.start()
		}
		if st := c.leader().status(); st.Role != consensuspb.Status_LEADER || st.Applied != 0 {
			t.Errorf("%v", st)
		}
		for _, m := range c.members {
			m.halt()
		}
	}
	for _, m := range c.members {
		close(m.store.begins)
		m.start()
	}
	propose(t, c.leader(), "a")
	for _, m := range c.members {
		c.eventually("delivery", func() bool { return m.store.has("a") })
		m.halt()
		m.start()
	}
	propose(t, c.leader(), "b")
}

// The steps in the refusal of a directory that has lost its segments must lead to a running member.
func TestAdviceOnMissingSegmentsWorks(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	m := c.leader()
	propose(t, m, "a")
	m.halt()
	m.wipe(func(name string) bool { return !strings.HasSuffix(name, ".seg") })
	m.mustNotStart()

	begun := filepath.Join(m.cfg.DataDir, "BEGUN")
	if err := os.Rename(begun, begun+".old"); err != nil {
		t.Fatal(err)
	}
	m.start()
	if err := <-m.ended; !errors.Is(err, errs.ErrLogLost) {
		t.Fatal(err)
	}
	m.clear()
	if _, err := consensusd.RepairLog(m.cfg.DataDir, m.store.describe(), discard, nil); err != nil {
		t.Fatal(err)
	}
	m.start()
	propose(t, c.leader(), "b")
	if got := m.store.payloads(); !slices.Equal(got, []string{"a", "b"}) {
		t.Errorf("the store has %q", got)
	}
}
