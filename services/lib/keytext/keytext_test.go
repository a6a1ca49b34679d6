package keytext

import "testing"

func TestShorten(t *testing.T) {
	for key, want := range map[string]string{
		`/a "ü"`:       `/a "ü"`,
		"\x1b[2J\n\t":  `\x1b[2J\n\t`,
		"\xff\u202e":   `\xff\u202e`,
		`\xff\"`:       `\\xff\\"`,
		"123456789abc": `12345678\...`,
	} {
		if got := Shorten([]byte(key), 8); got != want {
			t.Errorf("%q: got %s, want %s", key, got, want)
		}
	}
}
