package consensusd_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/consensusd/internal/bootstrap"
)

func TestCreateLogReplacesTheMarkerOfAnEarlierLog(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, bootstrap.MarkerFile)
	if err := os.WriteFile(path, []byte("lost\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	seed := consensusd.Seed{
		Cluster: 1, Member: 2, Epoch: 3,
		Members: []consensusd.SeedMember{{ID: 2, Name: "a", PeerURLs: []string{"http://127.0.0.1:2380"}}},
	}
	if err := consensusd.CreateLog(dir, seed, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != "new\n" {
		t.Errorf("the marker holds %q (%v), want new", got, err)
	}
}

// A member that joined may lead, and must then refuse members of another seed like the first members do.
func TestSeedIDSurvivesARestartAndReachesNewMembers(t *testing.T) {
	const seed = 77
	c := newCluster(t, 1, func(cfg *consensusd.Config) {
		if err := consensusd.SetSeedID(cfg.DataDir, seed); err != nil {
			t.Fatal(err)
		}
	})
	c.leader()
	c.grow()
	c.stopAll()
	for _, m := range c.members {
		info, err := consensusd.InspectLog(m.cfg.DataDir, discard, nil)
		if err != nil || info.Status.Seed != seed {
			t.Errorf("%s has the seed ID %d (%v), want %d", m.addr, info.Status.GetSeed(), err, seed)
		}
	}
}

// The first start may copy a restored log to a small disk.
func TestCreateLogPreallocatesLittle(t *testing.T) {
	dir := t.TempDir()
	seed := consensusd.Seed{
		Cluster: 1, Member: 2, Epoch: 2,
		Members: []consensusd.SeedMember{{ID: 2, Name: "a", PeerURLs: []string{"http://127.0.0.1:2380"}}},
	}
	err := consensusd.CreateLog(dir, seed, discard)
	if err != nil {
		t.Fatal(err)
	}
	segments, err := filepath.Glob(filepath.Join(dir, "*.seg"))
	if err != nil || len(segments) != 1 {
		t.Fatalf("the log has the segments %v (%v), want one", segments, err)
	}
	info, err := os.Stat(segments[0])
	if err != nil {
		t.Fatal(err)
	}
	if info.Size() > 1<<20 {
		t.Errorf("the segment has %d bytes", info.Size())
	}
}
