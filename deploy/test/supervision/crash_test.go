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
	t.Parallel()
	dir := t.TempDir()
	argv := member(members(t, 1, "https")[0], "--data-dir=data", "--auto-tls", "--peer-auto-tls", "--listen-metrics-urls=unix://localhost:1")
	s := start(t, dir, argv...)
	s.expect("READY=1")
	s.Kill()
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
	t.Parallel()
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
	t.Parallel()
	for name, argv := range map[string][]string{
		"member":     member(members(t, 1, "https")[0], "--auto-tls", "--peer-auto-tls", "--listen-metrics-urls=unix://localhost:1"),
		"up":         up(t),
		"up --split": up(t, "--split", "--tls", "--members=1"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// The delays are the moments of the crashes. Each directory sees several, each later than the last, until
			// a start is complete. So the crashes cover the whole start on a busy machine, too.
			for offset := range 8 {
				dir := t.TempDir()
				ready := false
				for delay := time.Duration(10+offset) * time.Millisecond; !ready && delay < patience/10; delay += delay / 4 {
					s := start(t, dir, argv...)
					message, _ := s.next(time.Now().Add(delay)) // the error is the end of the delay
					s.Kill()
					ready = message == "READY=1"
				}
				s := start(t, dir, argv...)
				s.expect("READY=1")
				stop(s)
			}
		})
	}
}
