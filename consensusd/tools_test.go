package consensusd_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/consensusd"
)

// One of three that is left alone goes on with all that it has; the others are
// none any more.
func TestForceNewCluster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	propose(t, c.leader(), "a", "b")
	left := c.members[0]
	c.eventually("delivery", func() bool { return slices.Equal(left.store.payloads(), []string{"a", "b"}) })
	for _, m := range c.members {
		m.kill()
	}
	r, err := consensusd.ForceNewCluster(left.cfg.DataDir, nil, discard)
	if err != nil || r.Epoch != 2 || len(r.Removed) != 2 {
		t.Fatalf("%+v, %v", r, err)
	}
	left.start() // its store goes on where it was
	c.eventually("it leads", func() bool { return left.status().Leader == r.Member })
	propose(t, left, "c")
	if got := left.store.payloads(); !slices.Equal(got, []string{"a", "b", "c"}) {
		t.Errorf("it has %q", got)
	}
	if st := left.status(); st.Epoch != 2 || len(st.Members) != 1 {
		t.Errorf("%v", st)
	}
	info, err := consensusd.InspectLog(c.members[1].cfg.DataDir, discard, nil)
	if err != nil || info.Payloads != 2 || info.Status.Epoch != 1 || len(info.Status.Members) != 3 {
		t.Errorf("another's log: %+v, %v", info, err)
	}
	old := c.members[1]
	old.start()
	// An old member has no evidence of a removal in its own history, so it runs until it is stopped.
	propose(t, left, "beside an old member")
	old.halt()
	// It can come back as a new member, at the same address.
	c.members = c.members[:1]
	left.cfg.Members = left.cfg.Members[:1]
	c.waitVoter(c.grow())
	propose(t, c.leader(), "d")
}

func TestRepairedLogGoesOn(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	m := c.leader()
	payload := strings.Repeat("x", 64<<10)
	for i := range 64 { // some segments
		propose(t, m, fmt.Sprint(i, payload))
	}
	m.halt()
	if r, err := consensusd.RepairLog(m.cfg.DataDir, m.store.describe(), discard, nil); err != nil || r.Damage != nil || r.Aside != "" {
		t.Fatalf("a whole log: %+v, %v", r, err)
	}
	files, err := filepath.Glob(filepath.Join(m.cfg.DataDir, "*.seg"))
	if err != nil || len(files) < 3 {
		t.Fatalf("%d segments, %v", len(files), err)
	}
	f, err := os.OpenFile(files[1], os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte("damage"), 300<<10); err != nil {
		t.Fatal(err)
	}
	f.Close()
	if _, err := consensusd.InspectLog(m.cfg.DataDir, discard, nil); err == nil || !strings.Contains(err.Error(), "log repair") {
		t.Errorf("the damage was seen as %v", err)
	}
	r, err := consensusd.RepairLog(m.cfg.DataDir, m.store.describe(), discard, nil)
	if err != nil || r.Damage == nil || r.Last != uint64(m.store.position().Index) {
		t.Fatalf("%+v, %v; the store is at %v", r, err, m.store.position())
	}
	// Directories refuse a member whose log is not the listed one.
	if info, err := consensusd.InspectLog(m.cfg.DataDir, discard, nil); err != nil || info.Status.Log == 0 || info.Status.Members[0].Log != info.Status.Log {
		t.Errorf("%v, %v", info.Status, err)
	}
	m.start() // and its store goes on
	c.leader()
	propose(t, m, "after")
	if got := m.store.payloads(); len(got) != 65 || got[64] != "after" {
		t.Errorf("%d payloads are left", len(got))
	}
	// Without a store there is what was whole.
	m.halt()
	m.cfg.DataDir = r.Aside
	if r, err = consensusd.RepairLog(m.cfg.DataDir, nil, discard, nil); err != nil || r.Last < 10 {
		t.Fatalf("%+v, %v", r, err)
	}
	m.store = newStore(m)
	m.start()
	c.leader()
	propose(t, m, "after")
	if got := m.store.payloads(); len(got) < 10 || len(got) >= 64 || !strings.HasPrefix(got[0], "0x") || got[len(got)-1] != "after" {
		t.Errorf("%d payloads are left without a store", len(got))
	}
}
