package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
)

var (
	sizeName  = regexp.MustCompile(`\bbytes\b|-(size|budget)$`)
	sizeUsage = regexp.MustCompile(`\b(in|many|compressed|number of) bytes\b`)
)

// otherSizeFlags look like size flags, but do not have the shared type.
var otherSizeFlags = map[string]bool{
	"cluster-active-size": true, // counts members, and etcd ignores it
}

func TestEverySizeFlagTakesAnIntegerAndAUnit(t *testing.T) {
	checked := 0
	var walk func(*cobra.Command)
	walk = func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			isSize := sizeName.MatchString(f.Name) || sizeUsage.MatchString(f.Usage)
			if !isSize || otherSizeFlags[f.Name] {
				return
			}
			checked++
			if cmd.CommandPath() == "quartet member" && !strings.HasSuffix(f.Usage, ownFlagSuffix) {
				checkEtcdSizeFlag(t, f.Name)
				return
			}
			for _, text := range []string{"536870912", "512MiB"} {
				err := f.Value.Set(text)
				if err != nil || f.Value.String() != "512MiB" {
					t.Errorf("%s --%s=%s gives %s, %v; define the flag with budget.SizeVar", cmd.CommandPath(), f.Name, text, f.Value, err)
				}
			}
		})
		for _, child := range cmd.Commands() {
			walk(child)
		}
	}
	walk(command())
	if checked < 50 {
		t.Errorf("the walk found only %d size flags", checked)
	}
}

// checkEtcdSizeFlag checks one of etcd's flags, which keep their text until the member reads its configuration.
func checkEtcdSizeFlag(t *testing.T, name string) {
	for _, text := range []string{"16777216", "16MiB"} {
		fs := pflag.NewFlagSet("member", pflag.ContinueOnError)
		flags := etcdflags.Register(fs)
		err := fs.Parse([]string{"--data-dir=" + t.TempDir(), "--" + name + "=" + text})
		if err == nil {
			_, err = flags.Config(nil)
		}
		if err != nil {
			t.Errorf("quartet member --%s=%s: %v", name, text, err)
		}
	}
}
