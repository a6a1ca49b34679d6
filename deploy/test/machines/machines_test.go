package machines

import (
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// own skips a test that this machine does not allow, and returns whether the caller is
// where it is to go on.
func own(t *testing.T) bool {
	t.Helper()
	in, err := InOwnNamespaces(t)
	if errors.Is(err, ErrUnavailable) && os.Getenv("CI") == "" {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return in
}

// TestLinksHaveTheirOwnCondition asks a host for a connection to a port that nobody
// listens on: a refusal is an answer.
func TestLinksHaveTheirOwnCondition(t *testing.T) {
	tier.Slow.Require(t)
	if !own(t) {
		return
	}
	here, there := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2")
	n, err := NewNetwork(here)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if _, err := n.Add(there); err != nil {
		t.Fatal(err)
	}
	const late = 300 * time.Millisecond
	patience := map[bool]time.Duration{true: time.Minute, false: 2 * time.Second} // for an answer, and for none
	for _, c := range []struct {
		name    string
		links   map[Link]Condition
		answers bool
		after   time.Duration
	}{
		{"a good network", nil, true, 0},
		{"late one way", map[Link]Condition{{here, there}: {Delay: late}}, true, late},
		{"late both ways", map[Link]Condition{{here, there}: {Delay: late / 2}, {there, here}: {Delay: late / 2}}, true, late},
		{"cut there", map[Link]Condition{{here, there}: {Loss: 1}}, false, patience[false]},
		{"cut back", map[Link]Condition{{there, here}: {Loss: 1}}, false, patience[false]},
		{"mended", nil, true, 0},
	} {
		n.Set(c.links)
		began := time.Now()
		_, err := net.DialTimeout("tcp", netip.AddrPortFrom(there, 9).String(), patience[c.answers])
		if took := time.Since(began); errors.Is(err, syscall.ECONNREFUSED) != c.answers || took < c.after {
			t.Errorf("%s: %v after %v", c.name, err, took)
		}
	}
}

func TestDiskDoesWrongWhenTold(t *testing.T) {
	tier.Slow.Require(t)
	if !own(t) {
		return
	}
	dir := t.TempDir()
	at := filepath.Join(dir, "disk")
	d, err := Mount(at, filepath.Join(dir, "backing"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := d.Unmount(); err != nil {
			t.Error(err)
		}
	}()
	f, err := os.Create(filepath.Join(at, "file"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	write := func() error {
		_, err := f.Write([]byte("text"))
		return errors.Join(err, f.Sync())
	}
	for _, c := range []struct {
		fault DiskFault
		want  error
	}{
		{DiskFault{}, nil},
		{DiskFault{SyncFails: true}, syscall.EIO},
		{DiskFault{Full: true}, syscall.ENOSPC},
		{DiskFault{}, nil},
	} {
		d.Set(c.fault)
		if err := write(); !errors.Is(err, c.want) {
			t.Errorf("%+v: %v, want %v", c.fault, err, c.want)
		}
	}
	const slow = 100 * time.Millisecond
	d.Set(DiskFault{Slow: slow})
	if began := time.Now(); write() != nil || time.Since(began) < 2*slow {
		t.Errorf("a write and a sync of a slow disk took %v", time.Since(began))
	}
	d.Set(DiskFault{Left: 1 << 20})
	var s syscall.Statfs_t
	if err := syscall.Statfs(at, &s); err != nil || s.Bavail*uint64(s.Bsize) != 1<<20 {
		t.Errorf("%d bytes left, %v", s.Bavail*uint64(s.Bsize), err)
	}
}

func TestPowerCutKeepsOnlySyncedWrites(t *testing.T) {
	tier.Slow.Require(t)
	if !own(t) {
		return
	}
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	path := filepath.Join(dir, "disk", "file")
	d, err := Mount(filepath.Dir(path), filepath.Join(dir, "backing"))
	must(err)
	defer func() { must(d.Unmount()) }()
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	must(err)
	_, err = f.WriteString("synced")
	must(err, f.Sync())
	_, err = f.WriteAt([]byte("LOST"), 4)
	must(err, f.Close())
	_, err = d.PowerCut(100, rand.New(rand.NewPCG(1, 1)))
	must(err)
	if got, err := os.ReadFile(path); string(got) != "synced\x00\x00" {
		t.Errorf("the file has %q after the power cut: %v", got, err)
	}
}
