package overview

import (
	"fmt"
	"os"
	"time"

	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

// addBackup reports the age of the backup. recordStatus in deploy/internal/backup defines the file's format.
func (all *findings) addBackup(file string) {
	text, err := os.ReadFile(file)
	if os.IsNotExist(err) {
		return
	}
	var complete, secondsMax int64
	_, invalid := fmt.Sscan(string(text), &complete, &secondsMax)
	age := time.Since(time.Unix(complete, 0)).Truncate(time.Second)
	detail := fmt.Sprintf("the backup was last complete %v ago", age)
	kind := diagnosis.BackupLate.With(diagnosis.BackupLate.Remedy + ". With Compose's include, set COMPOSE_PROFILES=quartet-backup in the application's .env. " +
		"To run without a backup, delete " + file + `; for Compose, see "End the backup" in docs/compose-secure.md.`)
	switch {
	case err != nil:
		detail = "reading the backup's age failed: " + err.Error()
	case invalid != nil:
		detail = "a backup is configured, but none has completed"
	case age.Abs().Seconds() <= float64(secondsMax): // a clock that was set back must not hide a stop
		kind = diagnosis.BackupCurrent
	}
	all.Add(kind, "", detail)
}
