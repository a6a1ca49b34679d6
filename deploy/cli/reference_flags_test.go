package cli

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/settings"
)

// TestFlagsReference fails if reference/flags.md does not describe the command tree.
func TestFlagsReference(t *testing.T) {
	index := tableHead("Command", "Purpose")
	var sections strings.Builder
	for _, cmd := range documentedCommands(command()) {
		path := cmd.CommandPath()
		index += tableRow(fmt.Sprintf("[`%s`](#%s)", path, strings.ReplaceAll(path, " ", "-")), escapeMarkdown(cmd.Short))
		sections.WriteString(commandSection(cmd))
	}
	checkPage(t, "flags.md", map[string]string{"Index": index, "Commands": sections.String()})
}

func TestEveryMemberFlagHasATopic(t *testing.T) {
	member, _, err := command().Find([]string{"member"})
	if err != nil {
		t.Fatal(err)
	}
	if _, rest, found := strings.Cut(member.Annotations["flags"], "Other flags:"); found {
		t.Errorf("add these flags to a topic in etcdflags/help.go:%s", rest)
	}
}

// documentedCommands returns the visible commands below parent, except cobra's own, which the template describes.
func documentedCommands(parent *cobra.Command) (all []*cobra.Command) {
	for _, cmd := range parent.Commands() {
		if cmd.IsAvailableCommand() && cmd.Name() != "completion" {
			all = append(append(all, cmd), documentedCommands(cmd)...)
		}
	}
	return all
}

func commandSection(cmd *cobra.Command) string {
	text := "\n## " + cmd.CommandPath() + "\n"
	for paragraph := range strings.SplitSeq(cmp.Or(cmd.Long, cmd.Short+"."), "\n\n") {
		if strings.HasPrefix(paragraph, " ") {
			text += "\n" + codeBlock(paragraph)
		} else {
			text += "\n" + escapeMarkdown(paragraph) + "\n"
		}
	}
	if cmd.HasAvailableFlags() || !cmd.HasSubCommands() {
		text += "\nUsage: " + codeSpan(cmd.UseLine()) + "\n"
	}
	if cmd.HasExample() {
		text += "\n" + codeBlock(cmd.Example)
	}
	if grouped, ok := cmd.Annotations["flags"]; ok {
		return text + flagTablesByTopic(cmd, grouped)
	}
	if cmd.HasAvailableFlags() {
		text += flagTableHead
		cmd.Flags().VisitAll(func(f *pflag.Flag) { text += flagRow(cmd, f) })
	}
	return text
}

// codeBlock indents text that the help already indents by two spaces. It avoids fences, because the test of the
// manual runs fenced blocks.
func codeBlock(text string) string { return "  " + strings.ReplaceAll(text, "\n", "\n  ") + "\n" }

var (
	flagTableHead = tableHead("Flag", "Default", "Variable", "Description")
	topicOrFlag   = regexp.MustCompile(`(?m)^  (?:([A-Z].*):$|(?:-\w,|   ) --([\w.-]+))`)
)

// flagTablesByTopic follows the order and the headings of a grouped help text.
func flagTablesByTopic(cmd *cobra.Command, help string) (text string) {
	for _, m := range topicOrFlag.FindAllStringSubmatch(help, -1) {
		if topic, name := m[1], m[2]; topic != "" {
			text += "\n### " + topic + "\n" + flagTableHead
		} else {
			text += flagRow(cmd, cmd.Flags().Lookup(name))
		}
	}
	return text
}

func flagRow(cmd *cobra.Command, f *pflag.Flag) string {
	if f.Hidden || f.Name == "help" {
		return ""
	}
	name := codeSpan("--" + f.Name)
	if f.Shorthand != "" {
		name += ", " + codeSpan("-"+f.Shorthand)
	}
	value := f.DefValue
	if _, isList := f.Value.(pflag.SliceValue); isList {
		value = strings.Trim(value, "[]")
	}
	variable := flagVariable(cmd, f)
	usage := strings.TrimSuffix(strings.TrimSuffix(f.Usage, ownFlagSuffix), " ($"+variable+")")
	return tableRow(name, codeSpan(value), codeSpan(variable), escapeMarkdown(usage))
}

// flagVariable returns the environment variable that sets a flag, or "" if there is none.
func flagVariable(cmd *cobra.Command, f *pflag.Flag) string {
	var prefix string
	switch path := strings.TrimPrefix(cmd.CommandPath(), "quartet "); {
	case slices.Contains(settings.Commands, path), strings.HasSuffix(f.Usage, ownFlagSuffix):
		prefix = "QUARTET_" + path
	case path == "member" && f.Name != "version":
		prefix = "ETCD"
	case strings.HasSuffix(f.Usage, "($"+clientVariables[f.Name]+")"):
		return clientVariables[f.Name]
	default:
		return ""
	}
	return strings.ToUpper(strings.ReplaceAll(prefix+"_"+f.Name, "-", "_"))
}
