package consensusd_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// A full disk shows when the log cannot create its next segment. Here a directory is in the way.
func TestFailedWriteStopsTheMemberWithOneLine(t *testing.T) {
	c := newCluster(t, 1)
	m := c.leader()
	if err := os.Mkdir(filepath.Join(m.cfg.DataDir, "0000000000000002.seg.tmp"), 0o700); err != nil {
		t.Fatal(err)
	}
	stream, err := m.client().Propose(c.ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.Send(&consensuspb.ProposeRequest{Payloads: [][]byte{make([]byte, m.cfg.SegmentBytes)}}); err != nil {
		t.Fatal(err)
	}
	if err := <-m.ended; err == nil || strings.Contains(err.Error(), "\n") || !strings.Contains(err.Error(), "is a directory") {
		t.Errorf("stopped with %q", err)
	}
	m.clear()
}

// Raft panics when its storage returns an error. Here it reads corrupt entries for a new member.
func TestCorruptEntryStopsTheLeaderWithoutAPanic(t *testing.T) {
	c := newCluster(t, 1)
	m := c.leader()
	propose(t, m, strings.Repeat("x", 8<<10))
	m.halt()
	m.start() // the entries are no longer cached
	c.leader()
	propose(t, m, "delivered")
	f, err := os.OpenFile(filepath.Join(m.cfg.DataDir, "0000000000000001.seg"), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(make([]byte, 4<<10), 4<<10); err != nil {
		t.Fatal(err)
	}
	c.grow()
	if err := <-m.ended; err == nil || strings.Contains(err.Error(), "\n") || !strings.Contains(err.Error(), "is corrupt") {
		t.Errorf("stopped with %q", err)
	}
	m.clear()
}
