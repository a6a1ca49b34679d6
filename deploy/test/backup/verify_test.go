package backup

import (
	"crypto/sha256"
	"encoding/binary"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// stoppedBackup returns a fixture whose backup has one base and some changes.
func stoppedBackup(t *testing.T) *fixture {
	tier.Slow.Require(t)
	t.Parallel()
	f := newFixture(t, harness.Compact)
	f.startBackup()
	f.write(5)
	f.catchUp()
	f.stopBackup()
	return f
}

func (f *fixture) checkVerifyFails(reason string, flags ...string) {
	f.t.Helper()
	out, err := f.try(f.program, append([]string{"backup", "verify", "--from", f.target}, flags...)...)
	if err == nil || !strings.Contains(out, reason) {
		f.t.Errorf("verify %v ended with %v, want a failure with %q:\n%s", flags, err, reason, out)
	}
}

func TestVerifyFindsABaseThatNoStoreLoads(t *testing.T) {
	f := stoppedBackup(t)
	temp := t.TempDir()
	f.run(f.program, "backup", "verify", "--from", f.target, "--temp-dir", temp)
	_, err := os.Stat(filepath.Join(f.target, "restores"))
	if err == nil {
		t.Error("the trial restore is recorded in the backup")
	}

	// The base loses its snapshot, but keeps its header and gets a valid checksum.
	bases, err := filepath.Glob(filepath.Join(f.target, "*", "bases", "*.base"))
	f.must(err)
	base, err := os.ReadFile(bases[0])
	f.must(err)
	const magicBytes = 8
	const lengthBytes = 4
	header := base[:magicBytes+lengthBytes+binary.BigEndian.Uint32(base[magicBytes:])]
	sum := sha256.Sum256(header)
	f.must(os.WriteFile(bases[0], append(header, sum[:]...), 0o600))

	f.checkRefused()
	f.checkVerifyFails("a restore of the newest revision would fail", "--temp-dir", temp)
	left, err := os.ReadDir(temp)
	if err != nil || len(left) > 0 {
		t.Errorf("the temporary directory holds %v, %v", left, err)
	}
}

// A process that dies of the signal would leave the plain text of its trial restore behind.
func TestVerifyExitsByItselfAfterSIGTERM(t *testing.T) {
	f := stoppedBackup(t)
	f.checkVerifyFails("--temp-dir: ", "--temp-dir", filepath.Join(t.TempDir(), "missing"))
	asked := make(chan struct{}, 100)
	silent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		asked <- struct{}{}
		<-r.Context().Done()
	}))
	defer silent.Close()
	verify := exec.CommandContext(f.ctx, f.program, "backup", "verify", "--from=s3://backups?credentials=none&region=any&endpoint="+silent.URL)
	f.must(verify.Start())
	f.waitFor("a request", func() bool { return len(asked) > 0 })
	f.must(verify.Process.Signal(syscall.SIGTERM))
	err := verify.Wait()
	if verify.ProcessState.ExitCode() != 1 {
		t.Errorf("verify ended with %v", err)
	}
}
