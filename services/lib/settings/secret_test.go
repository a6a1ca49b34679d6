package settings_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/settings"
)

func TestReadSecret(t *testing.T) {
	path := filepath.Join(t.TempDir(), "misplaced-secret")
	_, err := settings.ReadSecret(path)
	if err == nil || strings.Contains(err.Error(), "misplaced") {
		t.Errorf("a missing file: %v", err)
	}
	for content, want := range map[string]string{
		"": "", "a": "a", " a \n": " a ", "a\r\n\r\n": "a", "\xe4": "\xe4", "\ufeff\r\n": "", "\ufeffä\r\n": "ä",
		"\xff\xfe\xe4\x00\r\x00\n\x00": "ä", "\xfe\xff\x00\xe4\x00\r\x00\n": "ä",
	} {
		err := os.WriteFile(path, []byte(content), 0o600)
		if err != nil {
			t.Fatal(err)
		}
		got, err := settings.ReadSecret(path)
		if got.Text != want || string(got.Raw) != content || err != nil {
			t.Errorf("%q: got %q, %v", content, got, err)
		}
	}
	_, err = settings.ReadSecret("/dev/zero")
	if err == nil {
		t.Error("an endless file is accepted")
	}
}
