package backup

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestEncryptedBackupSurvivesAKill(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	f := newFixture(t, harness.Compact)
	//lint:ignore SA1019 Existing backups have X25519 keys.
	id, err := age.GenerateX25519Identity()
	f.must(err)
	keyFile := filepath.Join(t.TempDir(), "key")
	f.must(os.WriteFile(keyFile, []byte("\ufeff# saved on Windows\r\n"+id.String()+" \r\n"), 0o600))
	for _, private := range []string{keyFile, id.String()} {
		if out, err := f.try(f.program, "backup", "run", "--to", f.target, "--encrypt-to", private); err == nil || strings.Contains(out, id.String()) {
			t.Fatalf("a private key as the recipient gave %v:\n%s", err, out)
		}
	}
	writeBeyondTheBuffer := func() {
		value := make([]byte, 1<<20)
		for i := range 10 {
			rand.Read(value)
			f.ok(f.client.Put(f.ctx, fmt.Sprint("large/", i%2), string(value)))
		}
	}
	writeBeyondTheBuffer()
	f.startBackup("--encrypt-to", id.Recipient().String())
	f.write(20)
	f.killBackup()
	writeBeyondTheBuffer()
	f.restartBackup()
	revision := f.catchUp()
	f.stopBackup()
	if out := f.checkRefused(); !strings.Contains(out, "--identity-file") || len(f.chains()) != 1 {
		t.Fatalf("the chains are %v, and the restore without a key says:\n%s", f.chains(), out)
	}
	f.checkRestore(revision, "--identity-file", keyFile)

	c := f.startTrio(harness.Compact, "QUARTET_MEMBER_RESTORE_FROM="+f.target, "QUARTET_MEMBER_RESTORE_IDENTITY_FILE="+keyFile)
	c.waitForVoters()
	f.compare(f.connect(c.Cluster, "", ""), revision, true)
}
