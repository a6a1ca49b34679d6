package keyfile

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
)

// numbered repeats a format with the numbers below count.
func numbered(format string, count int) string {
	var text strings.Builder
	for i := range count {
		fmt.Fprintf(&text, format, i)
	}
	return text.String()
}

// Each of these files has fewer bytes than the limit, and takes many times the limit to parse.
func TestCostlyFilesAreRefusedEarly(t *testing.T) {
	const limit = 1 << 20
	for name, text := range map[string]string{
		"tiny keys":         numbered("%d:\n", 100_000),
		"keys after blocks": "a: |\n  v\nb:\n" + numbered(" %d:\n", 50_000),
		"comments":          numbered("# %d\n", 20_000),
		"keys and comments": numbered("%d: v # c\n", 8_000),
		"blank lines":       strings.Repeat("\n", limit/2),
		"nested maps":       "a:\n" + numbered(" %d:\n", 100_000),
		"nested lists":      strings.Repeat(strings.Repeat("- ", 1000)+"\n", 100),
		"flow list":         "a: [" + numbered("%d,", 100_000) + "]",
		"anchored list":     "a: &x [" + numbered("%d,", 100_000) + "]",
		"tagged list":       "a: !!seq [" + numbered("%d,", 100_000) + "]",
		"other line breaks": numbered("%d:\u2028", 80_000),
		"flow map below":    "a:\n {\n" + numbered(" %d,", 100_000) + "}",
		"JSON":              "{" + numbered(`"%d":1,`, 80_000) + `"z":1}`,
		"etcdctl":           `{"kvs":[` + numbered(`{"key":"%08d"},`, 20_000) + `{"key":"eg==","value":"eg=="}]}`,
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := ReadAtMost(strings.NewReader(text), limit)
		runtime.ReadMemStats(&after)
		allocated := after.TotalAlloc - before.TotalAlloc
		if len(text) > limit || !errors.Is(err, ErrTooLarge) || allocated > 20*limit {
			t.Errorf("%s of %d bytes: got %v after allocating %d bytes", name, len(text), err, allocated)
		}
	}
}

func TestTextInValuesCountsNoKeys(t *testing.T) {
	const limit = 1 << 20
	for name, text := range map[string]string{
		"block":  "a: |-\n" + numbered("  - [%d, 1] # c\n", 30_000),
		"quoted": "a: '[" + numbered(`{"%d": 1},`, 50_000) + "]'",
		"plain":  "a: " + numbered("%d,", 100_000),
		"JSON":   `{"a": "` + numbered("{%d},", 100_000) + `"}`,
	} {
		file, err := ReadAtMost(strings.NewReader(text), limit)
		if err != nil || len(file.Entries) != 1 {
			t.Errorf("%s: got %d keys and %v", name, len(file.Entries), err)
		}
	}
}

// An export adds up the sizes of its entries to warn of a file that an import refuses.
func TestSizesOfEntriesAddUpToTheLimit(t *testing.T) {
	var text []byte
	var size int
	for i, value := range []string{"", "v", "a\n# b\n", "[1, 2]", "x #y", "\xff"} {
		lines := Append(nil, Entry{Key: strings.Repeat("k", 1+i*300), Value: value})
		text = append(text, lines...)
		size += Size(lines)
	}
	_, atLimit := ReadAtMost(strings.NewReader(string(text)), size)
	_, aboveLimit := ReadAtMost(strings.NewReader(string(text)), size-1)
	if atLimit != nil || !errors.Is(aboveLimit, ErrTooLarge) {
		t.Errorf("got %v at the limit, and %v above it", atLimit, aboveLimit)
	}
}

func TestReadRefusesAMillionKeys(t *testing.T) {
	_, err := Read(strings.NewReader(numbered("%d:\n", 1_000_000)))
	if !errors.Is(err, ErrTooLarge) || !strings.Contains(err.Error(), "split it") {
		t.Errorf("got %v", err)
	}
}
