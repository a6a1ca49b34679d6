package keyfile

import (
	"maps"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

const (
	firstExport  = Begin + "\n/a: é 1\n/b: |\n  x\n  y\n/c: \"\"\n" + End + "\n"
	secondExport = Begin + "\n/d: z\n" + End + "\n"
)

// savedForms returns a text as editors and shells save it.
func savedForms(t *testing.T, text string) []string {
	windows := strings.ReplaceAll(text, "\n", "\r\n")
	powerShell, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(windows)
	if err != nil {
		t.Fatal(err)
	}
	return []string{text, windows, strings.ReplaceAll(text, "\n", "\r"), "\ufeff" + windows, powerShell}
}

func TestCutExportIsRefused(t *testing.T) {
	for cut := 1; cut < len(firstExport)-1; cut++ {
		part := firstExport[:cut]
		for _, text := range []string{part, part + "\n", secondExport + part, part + secondExport} {
			for _, saved := range savedForms(t, text) {
				_, err := Read(strings.NewReader(saved))
				if err == nil {
					t.Errorf("%q is accepted", saved)
				}
			}
		}
	}
	// The saved forms can be cut too, even within a character. The first four bytes may be only a byte order mark.
	for _, saved := range savedForms(t, strings.TrimSuffix(firstExport, "\n")) {
		for cut := 4; cut < len(saved); cut++ {
			_, err := Read(strings.NewReader(saved[:cut]))
			if err == nil || !strings.Contains(err.Error(), "line 1 begins an export that is cut off") {
				t.Errorf("%q: got %v", saved[:cut], err)
			}
		}
	}
}

func TestIndentedExportMustBeWhole(t *testing.T) {
	cut := "  " + Begin + "\n  /d: z\n"
	_, err := Read(strings.NewReader(cut))
	if err == nil || !strings.Contains(err.Error(), End) {
		t.Errorf("got %v, want an error that names the missing line", err)
	}
	if got := mustRead(t, cut+"  "+End+"\n"); got["/d"] != "z" {
		t.Errorf("got %q", got)
	}
}

func TestEditedExportIsAccepted(t *testing.T) {
	for text, want := range map[string]map[string]string{
		secondExport:                  {"/d": "z"},
		"/a:\n#note\n/b:\n  # note\n": {"/a": "", "/b": ""},
		"/a: 1\n# Start\n":            {"/a": "1"},
		Begin + "\n" + End:            {},
		firstExport + secondExport:    {"/a": "é 1", "/b": "x\ny\n", "/c": "", "/d": "z"},
		"# mine\n/a: 1\n" + secondExport + "/e: 2\n# note": {"/a": "1", "/d": "z", "/e": "2"},
		strings.Replace(secondExport, "/d: z", "/e: 2", 1): {"/e": "2"},
		strings.TrimPrefix(secondExport, Begin):            {"/d": "z"},
		"/saved: |\n  " + Begin + "\n":                     {"/saved": Begin + "\n"},
	} {
		for _, saved := range savedForms(t, text) {
			if got := mustRead(t, saved); !maps.Equal(got, want) {
				t.Errorf("%q: got %q, want %q", saved, got, want)
			}
		}
	}
}
