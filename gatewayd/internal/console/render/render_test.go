package render

import (
	"runtime"
	"strings"
	"testing"
)

const pod = kubernetesMagic + "\x0a\x09\x0a\x02v1\x12\x03Pod" + "\x12\x0b\x0a\x09\x0a\x03web\x1a\x02ns"

func TestFormats(t *testing.T) {
	for _, test := range []struct{ name, value, want string }{
		{"empty", "", "Text Hex"},
		{"number", "12", "Text Hex"},
		{"JSON", `{"a":"\ud83d\ude00\/"}`, "JSON YAML Text Hex"},
		{"recursive YAML", "a: &a [*a]", "YAML Text Hex"},
		{"binary", "\xff", "Hex Text"},
		{"pod", pod, "Protobuf Hex Text"},
		{"truncated pod", pod[:len(pod)-1], "Hex Text"},
		{"deep", strings.Repeat("[", 5000) + strings.Repeat("]", 5000), "Text Hex"},
		{"wide", "[" + strings.Repeat("0,", nodesMax) + "0]", "Text Hex cut"},
		{"long", `["` + strings.Repeat("a", textMax) + `"]`, "JSON cut YAML cut Text cut Hex cut"},
	} {
		var formats []string
		for _, r := range Value([]byte(test.value)).Renderings {
			if formats = append(formats, r.Format); r.Cut {
				formats = append(formats, "cut")
			}
		}
		if got := strings.Join(formats, " "); got != test.want {
			t.Errorf("%s: got %s, want %s", test.name, got, test.want)
		}
	}
}

func TestYAMLKeepsDigitsTypesAndOrder(t *testing.T) {
	got := Value([]byte(`{"z":123456789012345678901234567890,"b":1.10,"a":"1","c":null,"d":{}}`)).Renderings[1].Text
	if want := "z: 123456789012345678901234567890\nb: 1.10\na: \"1\"\nc: null\nd: {}\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestYAMLQuotesAmbiguousStrings(t *testing.T) {
	for _, quoted := range []string{`"yes"`, `"NO"`, `"on"`, `"12:30"`, `"1e400"`, `"<<"`} {
		if got := Value([]byte("[" + quoted + "]")).Renderings[1].Text; got != "- "+quoted+"\n" {
			t.Errorf("%s: got %q", quoted, got)
		}
	}
}

func TestSmallValuesNeedLittleMemory(t *testing.T) {
	for name, value := range map[string]string{
		"tag prefix":     "%TAG ! " + strings.Repeat("t", 10_000) + "\n---\n" + strings.Repeat("- !a\n", 2000),
		"indented lines": strings.Repeat("[", depthMax) + `"` + strings.Repeat(`a\n`, 80_000) + `"` + strings.Repeat("]", depthMax),
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		Value([]byte(value))
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 12<<20 {
			t.Errorf("%s: a value of %d bytes allocated %d bytes", name, len(value), allocated)
		}
	}
}

func TestKubernetesObjects(t *testing.T) {
	for _, value := range []string{
		pod,
		`{"apiVersion":"v1","kind":"Pod","metadata":{"name":"web","namespace":"ns"}}`,
		"apiVersion: v1\nkind: Pod\nmetadata: {name: web, namespace: ns}",
	} {
		if got := Value([]byte(value)).Kubernetes; got != (Object{"v1", "Pod", "ns", "web"}) {
			t.Errorf("%q: got %v", value, got)
		}
	}
}
