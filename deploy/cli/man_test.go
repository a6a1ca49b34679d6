package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func TestManualPagesKeepEveryWordOfTheHelp(t *testing.T) {
	dir := t.TempDir()
	root := command()
	root.SetArgs([]string{"man", "--dir", dir})
	if err := root.Execute(); err != nil {
		t.Fatal(err)
	}
	roffEscape := regexp.MustCompile(`\\f[BIPR]|\\&|\\`)
	var check func(*cobra.Command)
	check = func(cmd *cobra.Command) {
		name := strings.ReplaceAll(cmd.CommandPath(), " ", "-") + ".1"
		content, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		page := roffEscape.ReplaceAllString(string(content), "")
		help := cmd.Short + " " + strings.ReplaceAll(cmd.Long, "####", "") // cobra's own help has Markdown headings
		cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
			if !flag.Hidden {
				help += " --" + flag.Name + " " + flag.Usage
			}
		})
		for word := range strings.FieldsSeq(strings.ReplaceAll(help, `\`, "")) {
			if !strings.Contains(page, word) {
				t.Errorf("%s lacks %q", name, word)
			}
		}
		for _, sub := range cmd.Commands() {
			if sub.IsAvailableCommand() {
				check(sub)
			}
		}
	}
	check(command())
}
