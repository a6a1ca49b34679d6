package stored

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestLastEngineThatIsNotEmptyApplies(t *testing.T) {
	for args, want := range map[string]string{
		"":                                "preset",
		"--engine=":                       "",
		"--engine= --engine=":             "",
		"--engine=pebble --engine=":       "pebble",
		"--engine= --engine=pebble":       "pebble",
		"--engine=pebble --engine=badger": "badger",
	} {
		got := "preset"
		fs := pflag.NewFlagSet("", pflag.ContinueOnError)
		AddEngineFlags(fs, &got, new([]string))
		err := fs.Parse(strings.Fields(args))
		if err != nil || got != want {
			t.Errorf("%q selects %q (%v), want %q", args, got, err, want)
		}
	}
}
