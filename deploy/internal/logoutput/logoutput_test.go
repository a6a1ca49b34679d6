package logoutput

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coreos/go-systemd/v22/journal"
)

func TestParse(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	for _, c := range []struct{ names, rotation, refusal string }{
		{"default,default", "", ""},
		{"stdout,stderr,a.log,file://" + dir + "/b.log", "", ""},
		{"stdout,stderr", "{}", ""},
		{"new/dir/a.log,stderr", `{"maxsize": 1}`, ""},
		{"default,a.log", "", "cannot be combined"},
		{"systemd/journal,stderr", "", "cannot be combined"},
		{"new/a.log", "", "no such file"},
		{".", "", "is a directory"},
		{"tcp://host/a.log", "", "not a local file"},
		{"stderr", "{}", "single file"},
		{"a.log,b.log", "{}", "single file"},
		{"a.log", "{", "invalid log rotation config"},
		{"a.log", `{"maxsize": "1"}`, "invalid log rotation config"},
		{"a.log", `{"maxsize": -1}`, ""},
		{"/dev/null/a.log", "{}", ""},
	} {
		_, err := Parse(strings.Split(c.names, ","), c.rotation)
		if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("Parse left %v behind (%v)", entries, err)
	}
}

func write(t *testing.T, names []string, rotation string, stdout io.Writer, records ...string) {
	t.Helper()
	o, err := Parse(names, rotation)
	if err != nil {
		t.Fatal(err)
	}
	w, err := o.Open(stdout, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	for _, r := range records {
		_, _ = io.WriteString(w, r) // slog ignores the error too
	}
}

func TestFileIsAppendedToWhileAnotherOutputFails(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a.log")
	_, broken := io.Pipe()
	broken.Close()
	write(t, []string{"stdout", path, path}, "", broken, "1\n")
	write(t, []string{path, os.DevNull}, "", nil, "discarded\n")
	write(t, []string{path}, "", nil, "2\n")
	if got, err := os.ReadFile(path); string(got) != "1\n2\n" {
		t.Errorf("got %q (%v)", got, err)
	}
}

func TestRotation(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	record := strings.Repeat("x", 600<<10)
	write(t, []string{filepath.Join(dir, "a.log")}, `{"maxsize": 1}`, nil, record, record)
	if entries, err := os.ReadDir(dir); len(entries) != 2 {
		t.Errorf("got %v (%v), want the log and one backup", entries, err)
	}
}

func TestRotationIgnoresASizeOutOfRange(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a.log")
	write(t, []string{path}, `{"maxsize": -1}`, nil, "1\n")
	got, err := os.ReadFile(path)
	if string(got) != "1\n" {
		t.Errorf("got %q (%v)", got, err)
	}
}

func TestJournalPriorityAndFallback(t *testing.T) {
	for record, want := range map[string]journal.Priority{
		`{"level":"warn","msg":"error"}`:                 journal.PriWarning,
		"2026-01-01T00:00:00.000000Z\tfatal\tinfo.go:1":  journal.PriCrit,
		"time=2026-01-01T00:00:00Z level=ERROR msg=info": journal.PriErr,
	} {
		var fallback strings.Builder
		var got journal.Priority
		w := journalWriter{fallback: &fallback, send: func(_ string, p journal.Priority, _ map[string]string) error {
			got = p
			return errors.New("journald is down")
		}}
		if _, err := w.Write([]byte(record)); err != nil || got != want || fallback.String() != record {
			t.Errorf("%s: priority %d, fallback %q, error %v", record, got, &fallback, err)
		}
	}
}
