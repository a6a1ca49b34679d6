package overview

import (
	"fmt"
	"os"
	"time"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// backupFindings reports the age of the backup. recordStatus in deploy/internal/backup defines the file's format.
func (s *Server) backupFindings() []*gatewaypb.Finding {
	text, err := os.ReadFile(s.BackupFile)
	if os.IsNotExist(err) {
		return nil
	}
	var complete, secondsMax int64
	_, invalid := fmt.Sscan(string(text), &complete, &secondsMax)
	age := time.Since(time.Unix(complete, 0)).Truncate(time.Second)
	f := &gatewaypb.Finding{Severity: "info", Kind: "backup", Subject: "backup", Detail: fmt.Sprintf("the backup was last complete %v ago", age)}
	switch {
	case err != nil:
		f.Detail = "reading the backup's age failed: " + err.Error()
	case invalid != nil:
		f.Detail = "a backup is configured, but none has completed"
	case age.Abs().Seconds() <= float64(secondsMax): // a clock that was set back must not hide a stop
		return []*gatewaypb.Finding{f}
	}
	f.Severity = "ticket"
	f.Remedy = "Start the backup, or read its log. With Compose's include, set COMPOSE_PROFILES=quartet-backup in the application's .env. " +
		"To run without a backup, delete " + s.BackupFile + `; for Compose, see "End the backup" in docs/compose-secure.md.`
	return []*gatewaypb.Finding{f}
}
