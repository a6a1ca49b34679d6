package logoutput

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/coreos/go-systemd/v22/journal"
)

// levelName finds the level of a record. In every log format, the level precedes all free text.
var levelName = regexp.MustCompile(`(?i)debug|info|warn|error|fatal`)

var priorities = map[string]journal.Priority{
	"debug": journal.PriDebug, "info": journal.PriInfo, "warn": journal.PriWarning, "error": journal.PriErr, "fatal": journal.PriCrit,
}

// journalWriter sends each record to journald with the priority of its level.
type journalWriter struct {
	send func(message string, priority journal.Priority, fields map[string]string) error
	// fallback receives the records that journald does not accept.
	fallback io.Writer
}

func (w journalWriter) Write(record []byte) (int, error) {
	message := strings.TrimSuffix(string(record), "\n")
	priority, ok := priorities[strings.ToLower(levelName.FindString(message))]
	if !ok {
		priority = journal.PriInfo
	}
	if w.send(message, priority, map[string]string{"SYSLOG_IDENTIFIER": filepath.Base(os.Args[0])}) != nil {
		return w.fallback.Write(record)
	}
	return len(record), nil
}
