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
)

// sharedGroups names the flags that the page describes once, by the group's title. Each command that declares such a flag
// as the group's command does, with the same default and help, links to the group.
var sharedGroups = map[string]struct{ command, flags string }{
	"Client flags":     {"status", "endpoints cacert cert key user write-out"},
	"Compaction flags": {"up", "auto-compaction-mode auto-compaction-retention"},
	"Gateway flags":    {"gatewayd", "adapt-client-urls audit-log-file console-writes host-whitelist initial-keys max-connection-age"},
	"Memory flags": {"up", "memory-budget batch-bytes-max cache-bytes engine-profile entry-cache-bytes inflight-bytes-max " +
		"keyspace-bytes outcome-bytes-max ring-bytes-max uncommitted-bytes-max unsent-bytes watch-ring-bytes"},
	"Offline store flags": {"store snapshot", "data-dir engine log-dir"},
	"Raft flags":          {"consensusd", "leader-priority log-lag-bytes promote-learners"},
	"Restore flags": {"snapshot restore", "bump-revision consensus-dir data-dir engine initial-advertise-peer-urls initial-cluster " +
		"initial-cluster-token initial-memory-map-size mark-compacted members replace store-dir wal-dir"},
	"Server flags":  {"stored", "config-file print-config listen tls-ca tls-cert tls-key log-format log-level metrics-listen trace-addr trace-samples"},
	"Storage flags": {"stored", "disk-reserve-bytes engine engine-option export-bytes-per-second scrub-interval"},
	"TLS flags": {"gatewayd", "auto-tls cert-file key-file trusted-ca-file client-cert-auth client-cert-allowed-cn " +
		"client-cert-allowed-hostname client-crl-file cipher-suites tls-min-version tls-max-version self-signed-cert-validity"},
}

// TestFlagsReference fails if reference/flags.md does not describe the command tree.
func TestFlagsReference(t *testing.T) {
	page := map[string]string{"Index": tableHead("Command", "Purpose", "Subcommands")}
	links := map[string]string{} // to the group of each shared row
	for _, title := range slices.Sorted(maps.Keys(sharedGroups)) {
		cmd := findCommand(sharedGroups[title].command)
		page["Shared"] += "\n### " + title + "\n" + flagTableHead
		for name := range strings.FieldsSeq(sharedGroups[title].flags) {
			row := sharedRow(cmd.Flags().Lookup(name))
			page["Shared"] += row
			links[row] = "[" + title + "](#" + strings.ToLower(strings.ReplaceAll(title, " ", "-")) + ")"
		}
	}
	for _, cmd := range documentedCommands(command()) {
		if cmd.Parent() == cmd.Root() {
			page["Index"] += indexRow(cmd)
		}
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

func indexRow(cmd *cobra.Command) string {
	link := func(c *cobra.Command) string {
		return "[" + codeSpan(c.Name()) + "](#" + strings.ReplaceAll(c.CommandPath(), " ", "-") + ")"
	}
	var subcommands []string
	for _, sub := range documentedCommands(cmd) {
		subcommands = append(subcommands, link(sub))
	}
	return tableRow(link(cmd), escapeMarkdown(cmd.Short), strings.Join(subcommands, ", "))
}

func commandSection(cmd *cobra.Command, links map[string]string) string {
	text := "\n## " + cmd.CommandPath() + "\n"
	for paragraph := range strings.SplitSeq(cmp.Or(cmd.Long, cmd.Short+"."), "\n\n") {
		if strings.HasPrefix(paragraph, " ") {
			text += "\n" + codeBlock(paragraph)
		} else if !strings.HasPrefix(paragraph, "The daemon runs as a separate process") { // the template covers all daemons
			text += "\n" + escapeMarkdown(paragraph) + "\n"
		}
	}
	if cmd.Use != cmd.Name() { // the command takes arguments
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
			text += flagTable(flags, links) + "\n### " + topic + "\n"
			flags = nil
		} else {
			flags = append(flags, cmd.Flags().Lookup(name))
		}
	}
	return text + flagTable(flags, links)
}

// codeBlock indents text that the help already indents by two spaces. It avoids fences, because the test of the
// manual runs fenced blocks.
func codeBlock(text string) string { return "  " + strings.ReplaceAll(text, "\n", "\n  ") + "\n" }

var (
	flagTableHead = tableHead("Flag", "Default", "Description")
	topicOrFlag   = regexp.MustCompile(`(?m)^  (?:([A-Z].*):$|(?:-\w,|   ) --([\w.-]+))`)
)

// flagTable describes the flags that are not shared, and then names the shared flags beside the links to their groups.
func flagTable(flags []*pflag.Flag, links map[string]string) (text string) {
	shared := map[string][]string{}
	for _, f := range flags {
		if link, ok := links[sharedRow(f)]; ok {
			shared[link] = append(shared[link], flagName(f))
		} else if !f.Hidden && f.Name != "help" {
			text = cmp.Or(text, flagTableHead) + flagRow(f)
		}
	}
	for _, link := range slices.Sorted(maps.Keys(shared)) {
		text += "\n" + link + ": " + strings.Join(shared[link], ", ") + "\n"
	}
	return text
}

// ownFlagMark follows the name of a flag that etcd's command does not have.
const ownFlagMark = "†"

func flagName(f *pflag.Flag) string {
	name := codeSpan("--" + f.Name)
	if strings.HasSuffix(f.Usage, ownFlagSuffix) {
		name += ownFlagMark
	}
	return name
}

// sharedRow returns the row of a flag without the mark, which depends on the command.
func sharedRow(f *pflag.Flag) string { return strings.Replace(flagRow(f), ownFlagMark, "", 1) }

func flagRow(f *pflag.Flag) string {
	name := flagName(f)
	if f.Shorthand != "" {
		name += ", " + codeSpan("-"+f.Shorthand)
	}
	value := f.DefValue
	if _, isList := f.Value.(pflag.SliceValue); isList {
		value = strings.Trim(value, "[]")
	}
	usage := strings.NewReplacer(ownFlagSuffix, "", "($", "(variable ").Replace(f.Usage)
	return tableRow(name, codeSpan(value), escapeMarkdown(usage))
}
