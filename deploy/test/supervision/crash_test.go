package supervision

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/split"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestMemberStartsOnStaleSocketsAndIncompleteCertificates(t *testing.T) {
	dir := t.TempDir()
	argv := member(members(t, 1, "https")[0], "--data-dir=data", "--auto-tls", "--peer-auto-tls", "--listen-metrics-urls=unix://localhost:1")
	s := start(t, dir, argv...)
	s.expect("READY=1")
	s.kill()
	_, err := os.Lstat(filepath.Join(dir, "localhost:1"))
	must(t, err)
	must(t, os.Truncate(filepath.Join(dir, "data/fixtures/client/key.pem"), 0))
	must(t, os.Truncate(filepath.Join(dir, "data/fixtures/peer/cert.pem"), 100))
	start(t, dir, argv...).expect("READY=1")
	for _, file := range []string{"client/key.pem", "peer/cert.pem"} {
		if content := read(t, filepath.Join(dir, "data/fixtures", file)); len(content) <= 100 {
			t.Errorf("%s is still incomplete: %q", file, content)
		}
	}
}

func TestSplitStartsWithoutItsTableAndWithAnIncompleteCA(t *testing.T) {
	dir, argv := t.TempDir(), up(t, "--split", "--tls", "--members=1")
	s := start(t, dir, argv...)
	s.expect("READY=1")
	stop(s)
	must(t, os.Remove(filepath.Join(dir, "data", split.TableName)))
	must(t, os.Truncate(filepath.Join(dir, "data/certs/ca.crt"), 0))
	s = start(t, dir, argv...)
	s.expect("READY=1")
	stop(s)
}

func TestKillDuringFirstStart(t *testing.T) {
	tier.Release.Require(t)
	for name, argv := range map[string][]string{
		"member":     member(members(t, 1, "https")[0], "--auto-tls", "--peer-auto-tls", "--listen-metrics-urls=unix://localhost:1"),
		"up":         up(t),
		"up --split": up(t, "--split", "--tls", "--members=1"),
	} {
		t.Run(name, func(t *testing.T) {
			// The delays are the moments of the crashes. Each directory sees several, each later than the last.
			for offset := range 8 {
				dir := t.TempDir()
				for delay := time.Duration(10+offset) * time.Millisecond; delay < 300*time.Millisecond; delay += delay / 4 {
					s := start(t, dir, argv...)
					time.Sleep(delay)
					s.kill()
				}
				s := start(t, dir, argv...)
				s.expect("READY=1")
				stop(s)
			}
		})
	}
}
