package cli

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/lib/settings"
)

// sharedGroups names the flags that the page describes once, by the group's title. Each command that declares such a flag
// as the group's command does, with the same default, variable and help, links to the group.
var sharedGroups = map[string]struct{ command, flags string }{
	"Client flags":  {"status", "endpoints cacert cert key user write-out"},
	"Gateway flags": {"gatewayd", "adapt-client-urls audit-log-file console-writes initial-keys max-connection-age"},
	"Memory flags": {"up", "memory-budget batch-bytes-max cache-bytes engine-profile entry-cache-bytes inflight-bytes-max " +
		"keyspace-bytes outcome-bytes-max ring-bytes-max uncommitted-bytes-max unsent-bytes watch-ring-bytes"},
	"Raft flags": {"consensusd", "leader-priority log-lag-bytes promote-learners"},
	"Restore flags": {"snapshot restore", "bump-revision consensus-dir data-dir engine initial-advertise-peer-urls initial-cluster " +
		"initial-cluster-token initial-memory-map-size mark-compacted members name replace store-dir wal-dir"},
	"Server flags":  {"stored", "config-file print-config listen tls-ca tls-cert tls-key log-format log-level metrics-listen trace-addr trace-samples"},
	"Storage flags": {"stored", "disk-reserve-bytes engine engine-option export-bytes-per-second scrub-interval"},
}

// TestFlagsReference fails if reference/flags.md does not describe the command tree.
func TestFlagsReference(t *testing.T) {
	page := map[string]string{"Index": tableHead("Command", "Purpose")}
	links := map[string]string{} // to the group of each shared row
	for _, title := range slices.Sorted(maps.Keys(sharedGroups)) {
		cmd := findCommand(sharedGroups[title].command)
		page["Shared"] += "\n### " + title + "\n" + flagTableHead
		for name := range strings.FieldsSeq(sharedGroups[title].flags) {
			row := sharedRow(cmd, cmd.Flags().Lookup(name))
			page["Shared"] += row
			links[row] = "[" + title + "](#" + strings.ToLower(strings.ReplaceAll(title, " ", "-")) + ")"
		}
	}
	for _, cmd := range documentedCommands(command()) {
		path := cmd.CommandPath()
		page["Index"] += tableRow("[`"+path+"`](#"+strings.ReplaceAll(path, " ", "-")+")", escapeMarkdown(cmd.Short))
		page["Commands"] += commandSection(cmd, links)
	}
	checkPage(t, "flags.md", page)
}

func TestEveryMemberFlagHasATopic(t *testing.T) {
	if _, rest, found := strings.Cut(findCommand("member").Annotations["flags"], "Other flags:"); found {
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

func findCommand(path string) *cobra.Command {
	all := documentedCommands(command())
	return all[slices.IndexFunc(all, func(cmd *cobra.Command) bool { return cmd.CommandPath() == "quartet "+path })]
}

func commandSection(cmd *cobra.Command, links map[string]string) string {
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
	var flags []*pflag.Flag
	help, grouped := cmd.Annotations["flags"]
	if !grouped {
		cmd.Flags().VisitAll(func(f *pflag.Flag) { flags = append(flags, f) })
	}
	for _, m := range topicOrFlag.FindAllStringSubmatch(help, -1) { // in the order and with the headings of the help
		if topic, name := m[1], m[2]; topic != "" {
			text += flagTable(cmd, flags, links) + "\n### " + topic + "\n"
			flags = nil
		} else {
			flags = append(flags, cmd.Flags().Lookup(name))
		}
	}
	return text + flagTable(cmd, flags, links)
}

// codeBlock indents text that the help already indents by two spaces. It avoids fences, because the test of the
// manual runs fenced blocks.
func codeBlock(text string) string { return "  " + strings.ReplaceAll(text, "\n", "\n  ") + "\n" }

var (
	flagTableHead = tableHead("Flag", "Default", "Variable", "Description")
	topicOrFlag   = regexp.MustCompile(`(?m)^  (?:([A-Z].*):$|(?:-\w,|   ) --([\w.-]+))`)
)

// flagTable describes the flags that are not shared, and then names the shared flags beside the links to their groups.
func flagTable(cmd *cobra.Command, flags []*pflag.Flag, links map[string]string) (text string) {
	shared := map[string][]string{}
	for _, f := range flags {
		if link, ok := links[sharedRow(cmd, f)]; ok {
			shared[link] = append(shared[link], codeSpan("--"+f.Name))
		} else if !f.Hidden && f.Name != "help" {
			text = cmp.Or(text, flagTableHead) + flagRow(cmd, f)
		}
	}
	for _, link := range slices.Sorted(maps.Keys(shared)) {
		text += "\n" + link + ": " + strings.Join(shared[link], ", ") + "\n"
	}
	return text
}

// sharedRow returns the row of a flag without the command's name in its variable.
func sharedRow(cmd *cobra.Command, f *pflag.Flag) string {
	return strings.Replace(flagRow(cmd, f), "`QUARTET_"+strings.ToUpper(cmd.Name())+"_", "`QUARTET_<COMMAND>_", 1)
}

func flagRow(cmd *cobra.Command, f *pflag.Flag) string {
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
