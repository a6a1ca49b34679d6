package overview

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackupFindings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Server{BackupFile: filepath.Join(t.TempDir(), "status")}
		if s.backupFindings() != nil || new(Server).backupFindings() != nil {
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
			err := os.WriteFile(s.BackupFile, []byte(test.text), 0o600)
			if err != nil {
				t.Fatal(err)
			}
			got := s.backupFindings()[0]
			if got.Severity != test.severity || !strings.Contains(got.Detail, test.detail) || (got.Remedy == "") != (test.severity == "info") {
				t.Errorf("for %+v, got %v", test, got)
			}
		}
		s.BackupFile = t.TempDir()
		got := s.backupFindings()[0]
		if got.Severity != "ticket" || !strings.Contains(got.Detail, "is a directory") {
			t.Errorf("for an unreadable file, got %v", got)
		}
	})
}
