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
