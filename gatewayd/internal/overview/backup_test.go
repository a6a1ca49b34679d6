package overview

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

func backupFindings(file string) diagnosis.List {
	var all findings
	all.addBackup(file)
	return all.List
}

func TestBackupFindings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "status")
		if backupFindings(file) != nil || backupFindings("") != nil {
			t.Error("a cluster without a backup has a finding")
		}
		now := time.Now().Unix()
		for _, test := range []struct{ text, severity, detail string }{
			{"", "ticket", "none has completed"},
			{fmt.Sprintln(now-31, 31), "info", " 31s ago"},
			{fmt.Sprintln(now-32, 31), "ticket", " 32s ago"},
			{fmt.Sprintln(now-300, 630), "info", " 5m0s ago"},
			{fmt.Sprintln(now+300, 31), "ticket", "-5m0s"},
			{fmt.Sprintln(now), "ticket", "none has completed"},
			{"text", "ticket", "none has completed"},
		} {
			err := os.WriteFile(file, []byte(test.text), 0o600)
			if err != nil {
				t.Fatal(err)
			}
			got := backupFindings(file)[0]
			if got.Severity != test.severity || !strings.Contains(got.Detail, test.detail) || (got.Remedy == "") != (test.severity == "info") {
				t.Errorf("for %+v, got %v", test, got)
			}
		}
		got := backupFindings(t.TempDir())[0]
		if got.Severity != "ticket" || !strings.Contains(got.Detail, "is a directory") {
			t.Errorf("for an unreadable file, got %v", got)
		}
	})
}
