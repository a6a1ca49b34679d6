package cli

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestHelpFitsAndLosesNoWord(t *testing.T) {
	root := command()
	for _, cmd := range append(documentedCommands(root), root) {
		var out strings.Builder
		cmd.SetOut(&out)
		printHelp(cmd, nil)
		for _, width := range []int{60, 80, 120} {
			fitted := fitHelp(out.String(), width)
			if !slices.Equal(strings.Fields(strings.ReplaceAll(fitted, " \\\n", "\n")), strings.Fields(out.String())) {
				t.Errorf("%s at %d columns has other words:\n%s", cmd.CommandPath(), width, fitted)
			}
			for line := range strings.SplitSeq(fitted, "\n") {
				breakable := len(strings.Fields(strings.TrimSuffix(line, `\`))) > 2 // more than a flag and its type
				if len(line) > width && breakable {
					t.Errorf("%s exceeds %d columns: %s", cmd.CommandPath(), width, line)
				}
			}
		}
	}
}

func TestHelpShowsCommonFlagsFirst(t *testing.T) {
	for path, names := range commonFlags {
		_, help := execute(t.Context(), strings.Fields(path+" --help")...)
		_, flags, _ := strings.Cut(help, "\nFlags:\n\n  Common flags:\n")
		common, _, _ := strings.Cut(flags, "\n\n")
		for name := range strings.FieldsSeq(names) {
			if !regexp.MustCompile(`(?m)^ +--` + name + `[ \[]`).MatchString(common) {
				t.Errorf("%s does not show --%s first:\n%s", path, name, help)
			}
		}
	}
}

func TestCompletionOffersTheValuesOfFlags(t *testing.T) {
	for line, want := range map[string]string{
		"up --engine":                    "badger pebble memory",
		"member --engine":                "badger pebble memory",
		"snapshot restore --engine":      "badger pebble",
		"store convert --to":             "badger pebble",
		"status -w":                      "table json",
		"snapshot status -w":             "simple table json fields",
		"member --initial-cluster-state": "new existing",
		"leased --auto-compaction-mode":  "periodic revision",
		"backup run --to":                "",
	} {
		_, out := execute(t.Context(), append(strings.Fields("quartet __complete "+line), "")...)
		values, _, _ := strings.Cut(out, ":")
		if got := strings.Join(strings.Fields(values), " "); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}
