package keytext

import "testing"

func TestHidePasswords(t *testing.T) {
	for text, want := range map[string]string{
		"a=http://a:1,b=https://u:p@b:1,c=http://u:q@c:1": "a=http://a:1,b=https://u:xxxxx@b:1,c=http://u:xxxxx@c:1",
		"http://:p@/:#,=:@[::1]:1 failed":                 "http://:xxxxx@[::1]:1 failed",
		`{"url":"http://a:1","user":"me@example.org"}`:    "",
		"url=http://a:1 user=me@example.org":              "",
		"http://user@a:1":                                 "",
	} {
		if want == "" {
			want = text
		}
		if got := HidePasswords(text); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
