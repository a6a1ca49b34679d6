package keyfile

import (
	"maps"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
	"golang.org/x/text/encoding/unicode"
)

func mustRead(t *testing.T, text string) map[string]string {
	t.Helper()
	file, err := Read(strings.NewReader(text))
	if err != nil {
		t.Fatalf("%q: %v", text, err)
	}
	keys := map[string]string{}
	for i, e := range file.Entries {
		if i > 0 && e.Key <= file.Entries[i-1].Key {
			t.Errorf("%q follows %q", e.Key, file.Entries[i-1].Key)
		}
		keys[e.Key] = e.Value
	}
	return keys
}

func TestReadKeepsTheTypedText(t *testing.T) {
	for text, want := range map[string]map[string]string{
		"b: 007\na: 1.10\nc: no\nd: null\ne: 2027-01-03\nf: ~\ng:\n007: 1e3\n<<: é\n": {
			"a": "1.10", "b": "007", "c": "no", "d": "null", "e": "2027-01-03", "f": "~", "g": "", "007": "1e3", "<<": "é",
		},
		"# note\n---\na: |\n  1\n  2\nb: # none\nc: x#y # note\n":                                                          {"a": "1\n2\n", "b": "", "c": "x#y"},
		"a: !!binary |\n  /w\n  A=\nb: !!str 1\nc: '' #note\nd: x ## note\ne: one\n  two\nf:\n  word\n":                    {"a": "\xff\x00", "b": "1", "c": "", "d": "x", "e": "one two", "f": "word"},
		"é!: é!\nb: a ! b\nc: '!'\nd: |\n  !\ne: x #\tnote\n#":                                                             {"é!": "é!", "b": "a ! b", "c": "!", "d": "!\n", "e": "x"},
		`{"header":{"cluster_id":1},"kvs":[{"key":"YQ==","create_revision":"2","mod_revision":2,"version":1,"value":""}]}`: {"a": ""},
		"a: 1\n---\nb: 2\n---\n": {"a": "1", "b": "2"},
		"\n{\n\t\"b\": 1.10, \"a\": null, \"c\": \"\\ud83d\\ude00\\/\"}\n": {"a": "null", "b": "1.10", "c": "😀/"},
		`{"header": "x", "kvs": true}`:                                     {"header": "x", "kvs": "true"},
		`{"header":{"cluster_id":14841639068965178418},"kvs":[{"key":"YQ==","value":"/w=="},{"key":"Yg=="},` +
			`{"key":"Yw==","lease":7587869470816745995}],"count":3}`: {"a": "\xff", "b": ""},
		`{"kvs":[{"key":"YQ==","value":"YQ=="}],"header":{"cluster_id":1}}`: {"a": "a"},
		`{"header":{"revision":7},"kvs":[{"key":"YQ==","value":"YQ=="}]}`:   {"a": "a"},
		`{"header":{},"kvs":[{"key":"YQ==","value":"YQ=="}]}`:               {"a": "a"},
		`{"header":{"revision":7}}`:                                         {},
		`{"header":{"cluster_id":1}}`:                                       {},
		"":                                                                  {},
		"{}":                                                                {},
	} {
		windows := strings.ReplaceAll(text, "\n", "\r\n")
		powerShell, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String("\r\n" + windows)
		if err != nil {
			t.Fatal(err)
		}
		for _, variant := range []string{text, windows, "\ufeff" + windows, powerShell} {
			if got := mustRead(t, variant); !maps.Equal(got, want) {
				t.Errorf("%q: got %q, want %q", variant, got, want)
			}
		}
	}
}

func TestReadRefuses(t *testing.T) {
	for text, want := range map[string]string{
		"a: 1\nb: 2\n'a': 3":               `line 3: the key "a" is already on line 1`,
		"a: 1\n---\n!!binary YQ==: 2":      `line 3: the key "a" is already on line 1`,
		"{\"a\": 1,\n\n\"a\": 2}":          `line 3: the key "a" is already on line 1`,
		"a: 1\nb:\n  c: secret":            `line 2: the key "b" has a value that is a nested map; write full keys`,
		`a: {"secret": 1}`:                 `put it in single quotes`,
		"a:\n- secret":                     `line 1: the key "a" has a value that is a list`,
		"{\n\"a\": [\"secret\"]}":          `line 2: the key "a" has a value that is a nested map or a list`,
		"\"\\e[2J\": [secret]":             `the key "\x1b[2J"`,
		"[a]: 1":                           `line 1: the key is a list`,
		"- a\n- b":                         `line 1: expected a map`,
		"a=secret":                         `line 1: expected a map`,
		"a: 1\nb: secret: x":               `line 2: mapping values are not allowed`,
		"# c\na: 1\nb: 2\nc: 'it's'\nd: 1": `line 4: did not find expected key`,
		"a: secret: x\nb: 1":               `line 1: mapping values are not allowed`,
		"a: 1\nb: 'secret\nc: 1":           `line 2: found unexpected end`,
		"a: 1\nb: *secret\nc: 1":           `line 2: unknown anchor`,
		"a: 1\nb: \x1bsecret":              `line 2: control characters`,
		"a: 1\n\ufeffb: 2":                 `line 2 begins with a byte order mark`,
		"a: |\nb: secret":                  `line 1: the key "a" has a value that is an empty block`,
		"a: 1\n/":                          `line 2: could not find expected`,
		"a: >5":                            `an empty block`,
		"a:\n  secret\n  line":             `text on later lines`,
		"a: secret #122":                   `end at "#"`,
		"# c\n{\"a\": 1 \"b\"}":            `line 2: expected a map`,
		"a: &secret":                       `anchor, alias or tag`,
		"a: 1\nb: ! -j secret":             `line 2: the key "b" has a value that is a YAML anchor, alias or tag`,
		"a: 'x\u2028y'\ré: ! secret":       `the key "é" has a value that is a YAML anchor, alias or tag`,
		"a: !\nb: 1":                       `anchor, alias or tag`,
		"a:\n  ! secret":                   `anchor, alias or tag`,
		"a: ! 'secret'":                    `anchor, alias or tag`,
		"a: !<!> secret":                   `anchor, alias or tag`,
		"! a: secret":                      `line 1: the key is a YAML anchor, alias or tag`,
		"&x a: secret":                     `line 1: the key is a YAML anchor, alias or tag`,
		"!secret\na: 1":                    `line 1: expected a map`,
		"&secret":                          `line 1: expected a map`,
		"a: 1px secret #ccc":               `line 1: the key "a" has a value that YAML would end at "#"`,
		"a: secret #\nb: 1":                `end at "#"`,
		"a: secret ##x\n---\nb: 1":         `end at "#"`,
		"a: one\n  secret #x\n":            `end at "#"`,
		"a:\n  secret #x\n":                `end at "#"`,
		"a: secret" + strings.Repeat(" ", 600) + "#x\n": `end at "#"`,
		"a: !!str secret #x":                            `end at "#"`,
		`[{"key":"a","flags":0,"value":"secret"}]`:      `a JSON list`,
		`{"a": "secret\ud800"}`:                         `line 1: the key "a" has an escape sequence`,
		`{"\udc80": "secret"}`:                          `has an escape sequence`,
		`{"header":{"cluster_id":1},"kvs":[{"key":"YQ==","version":1}],"count":1}`:  `without --keys-only`,
		`{"header":{"cluster_id":1},"prev_kvs":[{"key":"YQ==","value":"YQ=="}]}`:    `unknown field "prev_kvs"`,
		`{"header":{"revision":7},"prev_kvs":[{"key":"YQ==","value":"YQ=="}]}`:      `unknown field "prev_kvs"`,
		`{"header":{"revision":"v2"}}`:                                              `nested map`,
		`{"header":{"height":5}}`:                                                   `nested map`,
		`{"header":{"member_id":1},"count":5}`:                                      `only 0 of 5 keys`,
		`{"header":{"title":"secret"}}`:                                             `nested map`,
		`{"a":"secret","header":{"cluster_id":1}}`:                                  `unknown field "a"`,
		`{"header":{"cluster_id":1},"kvs":[{"key":"YQ==","value":"YQ==","ttl":5}]}`: `unknown field "ttl"`,
		"a:\n  #secret\nb: 1":                                                       `line 1: the key "a" has an indented line`,
		"a: !secret":                                                                `anchor, alias or tag`,
		"a: 1\nb: #secret\nc: 1":                                                    `line 2: the key "b" has a value that YAML would end at "#"`,
		"a: !!binary secret?":                                                       `marked as !!binary`,
		"'': 1":                                                                     `line 1: the key "" is empty`,
		"a: 1\nb: secr\xe9t":                                                        `line 2 is not UTF-8`,
		"a\x00:\x00 \x001\x00":                                                      `line 1 is not UTF-8`,
		"{\"a\": 1\n\"b\": 2}":                                                      `line 2: invalid JSON`,
		"{\"a\": 1":                                                                 `line 1: invalid JSON`,
		"a: |\n  1\n" + Incomplete + "\r\n":                                         `the export that wrote this file has failed`,

		`{"header":{"cluster_id":1},"kvs":[{"key":"YQ=="}],"more":true,"count":2}`: `only 1 of 2 keys`,
	} {
		_, err := Read(strings.NewReader(text))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}

// endless is a reader without an end.
type endless struct{}

func (endless) Read(p []byte) (int, error) { return len(p), nil }

func TestReadRefusesALargeFile(t *testing.T) {
	_, err := Read(endless{})
	if err == nil || !strings.Contains(err.Error(), "snapshot") {
		t.Errorf("got %v", err)
	}
}

func TestAppendIsReadable(t *testing.T) {
	for value, want := range map[string]string{
		"hello wörld": "hello wörld", "http://a:1/#b": "http://a:1/#b", "007": `"007"`, "No": `"No"`, "": `""`, `{"it's": 1}`: `'{"it''s": 1}'`,
		"a\n\n b\n": "|\n  a\n\n   b", "a\nb": "|-\n  a\n  b", "a\x1b\u202e": `"a\x1b\u202e"`, "\xff\x00": "!!binary /wA=",
		"a {\n\tb\tc;\n}\n": "|\n  a {\n  \tb\tc;\n  }", "\ta\nb": "|2-\n  \ta\n  b", "\na\n": "|2\n\n  a", "a\t\nb": `"a\t\nb"`, "a\tb": `"a\tb"`,
	} {
		if got := string(Append(nil, Entry{Key: "/k", Value: value})); got != "/k: "+want+"\n" {
			t.Errorf("%q: got %q, want %q", value, got, want)
		}
	}
}

// pieces have a meaning in YAML, in a terminal or in an encoding.
var pieces = append(strings.Split("ay0/ \n\n\t\r:#-?|>'\"\\{}[],&*!%@`~=.é\x00\x1b\x7f\u0085\u00a0\u2028\u202e\ufeff\ufffd\uffff😀", ""),
	"\xff", "---", "...", "null", "<<", ": ", " #", Incomplete, Begin, End, strings.Repeat("long ", 99), strings.Repeat("é", 499))

func randomText(r *rand.Rand) string {
	var text strings.Builder
	for range r.IntN(7) {
		text.WriteString(pieces[r.IntN(len(pieces))])
	}
	return text.String()
}

// TestRoundTrip also decodes each file into Go values, which shows that a YAML parser finds only strings.
func TestRoundTrip(t *testing.T) {
	for seed := range uint64(2000) {
		r := rand.New(rand.NewPCG(seed, 0))
		want := map[string]string{}
		text := []byte(Begin + "\n")
		for range 20 {
			e := Entry{Key: randomText(r), Value: randomText(r)}
			if _, found := want[e.Key]; !found && e.Key != "" {
				want[e.Key], text = e.Value, Append(text, e)
			}
		}
		text = append(text, End+"\n"...)
		if !utf8.Valid(text) || !isPrintable(strings.NewReplacer("\n", "", "\t", "").Replace(string(text))) {
			t.Fatalf("seed %d: the text is not printable: %q", seed, text)
		}
		for _, variant := range []string{string(text), strings.ReplaceAll(string(text), "\n", "\r\n")} {
			if got := mustRead(t, variant); !maps.Equal(got, want) {
				t.Fatalf("seed %d: got %q, want %q", seed, got, want)
			}
		}
		var typed map[string]any
		err := yaml.Unmarshal(text, &typed)
		if err != nil || !maps.EqualFunc(typed, want, func(got any, want string) bool { return got == want }) {
			t.Fatalf("seed %d: YAML has %q, want %q: %v", seed, typed, want, err)
		}
	}
}

// FuzzRoundTrip puts a value between other keys, and at the end of a file. The file must also survive an editor that
// trims white space.
func FuzzRoundTrip(f *testing.F) {
	values := []string{""}
	for i := 0; len(values[i]) < 4; i++ {
		for _, next := range []string{"a", "#", " ", "\t", "\n"} {
			values = append(values, values[i]+next)
		}
	}
	f.Add("/k", "http {\n\tserver {\n\t\tlisten\t80; # plain\n\t}\n}\n")
	f.Add(strings.Repeat("k", implicitKeyBytesMax), "\ta\n"+End+"\n")
	for _, value := range values {
		f.Add("/k", value)
	}
	trailingSpace := regexp.MustCompile(`(?m)[ \t]+$|\s+\z`)
	f.Fuzz(func(t *testing.T, key, value string) {
		text := Append(nil, Entry{Key: "a" + key, Value: value})
		text = Append(text, Entry{Key: "b" + key, Value: value})
		want := map[string]string{"a" + key: value, "b" + key: value}
		for _, variant := range []string{Begin + "\n" + string(text) + End, trailingSpace.ReplaceAllString(string(text), "") + "\n"} {
			if got := mustRead(t, variant); !maps.Equal(got, want) {
				t.Errorf("%q: got %q, want %q", variant, got, want)
			}
		}
	})
}

// TestReadExportOfRelease090 reads the quoted form in which that release wrote tabs and leading white space.
func TestReadExportOfRelease090(t *testing.T) {
	got := mustRead(t, `# Start of a Quartet export. An import requires its end marker.
/indented: " a\nb"
/nginx: "http {\n\tgzip on;\n}\n"
# End of the Quartet export.
`)
	if want := map[string]string{"/indented": " a\nb", "/nginx": "http {\n\tgzip on;\n}\n"}; !maps.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
