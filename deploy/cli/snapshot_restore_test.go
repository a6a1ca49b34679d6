package cli

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestRestoreChecksTheDaemonsDirectories(t *testing.T) {
	for args, want := range map[string]string{
		"--store-dir=a --consensus-dir=ab":                  "",
		"--name --data-dir=a":                               "needs a value",
		"--data-dir=":                                       "is empty",
		"--data-dir= --name=a":                              "",
		"--members=500":                                     "1 to 9",
		"--store-dir=a":                                     "one --consensus-dir for each",
		"--consensus-dir=a":                                 "one --consensus-dir for each",
		"--store-dir=a --store-dir=b --consensus-dir=c":     "one --consensus-dir for each",
		"--store-dir=a --consensus-dir=./a/":                "overlap",
		"--store-dir=a --consensus-dir=a/log":               "overlap",
		"--store-dir=a/store --consensus-dir=a --replace=1": "overlap",
	} {
		var o restoreOptions
		fs := pflag.NewFlagSet("restore", pflag.ContinueOnError)
		o.addFlags(fs)
		err := fs.Parse(strings.Fields(args))
		if err != nil {
			t.Fatal(err)
		}
		err = o.validate(fs)
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}
