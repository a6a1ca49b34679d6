package cli

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"
)

// commonFlags has the flags that the help of a command shows first. Those of "quartet member" are in package etcdflags.
var commonFlags = map[string]string{
	"quartet up":               "members data-dir client-addr console-addr console-writes engine split",
	"quartet consensusd":       "name data-dir listen member join",
	"quartet stored":           "data-dir listen member-consensus engine nats",
	"quartet leased":           "listen consensus store auto-compaction-retention",
	"quartet gatewayd":         "client-listen advertise-client-urls consensus nats console-listen",
	"quartet backup run":       "to endpoints user retention",
	"quartet backup restore":   "from to-time to-revision data-dir output prefix into",
	"quartet snapshot restore": "data-dir name initial-cluster initial-advertise-peer-urls members",
	"quartet migrate":          "from-endpoints data-dir name initial-cluster initial-advertise-peer-urls",
}

// printHelp prints the help of cmd with its flags in groups. In a pipe or a file, each flag stays on one line.
func printHelp(cmd *cobra.Command, _ []string) {
	text := strings.TrimSpace(cmp.Or(cmd.Long, cmd.Short)) + "\n\n" + cmd.UsageString()
	grouped := cmd.Annotations["flags"]
	names := strings.Fields(commonFlags[cmd.CommandPath()])
	if len(names) > 0 {
		var common, other pflag.FlagSet
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if slices.Contains(names, f.Name) {
				common.AddFlag(f)
			} else {
				other.AddFlag(f)
			}
		})
		grouped = "\n  Common flags:\n" + common.FlagUsages() + "\n  Other flags:\n" + other.FlagUsages()
	}
	if grouped != "" {
		text = strings.Replace(text, cmd.LocalFlags().FlagUsages(), grouped, 1)
	}
	width := terminalWidth(cmd.OutOrStdout())
	if width > 0 {
		text = fitHelp(text, width)
	}
	fmt.Fprint(cmd.OutOrStdout(), text)
}

// terminalWidth returns the number of columns of w, or 0 if w is not a terminal.
func terminalWidth(w io.Writer) int {
	file, ok := w.(*os.File)
	if !ok || !term.IsTerminal(int(file.Fd())) {
		return 0
	}
	width, _, _ := term.GetSize(int(file.Fd())) // a terminal may not know its size
	return cmp.Or(width, screenWidth)
}

var (
	// proseBreak matches a line break within a paragraph.
	proseBreak = regexp.MustCompile(`(\S)\n(\S)`)
	// helpLine splits a line into its indentation, with the name of a flag or a command if it has one, and its text.
	helpLine = regexp.MustCompile(`^( +\S.*? {2,}| *)(.*)`)
)

// fitHelp breaks the lines of a help text between words, so that they fit into width columns.
func fitHelp(text string, width int) string {
	var lines []string
	for line := range strings.SplitSeq(proseBreak.ReplaceAllString(text, "$1 $2"), "\n") {
		parts := helpLine.FindStringSubmatch(line)
		line = parts[1]
		indent := strings.Repeat(" ", len(line))
		continuation := ""
		if strings.HasPrefix(parts[0], "  quartet ") { // an example must remain one command
			indent = "      "
			continuation = ` \`
		} else if len(line) > width/2 { // the description goes below the name
			lines = append(lines, strings.TrimRight(line, " "))
			indent = "          "
			line = indent
		}
		for i, word := range strings.Fields(parts[2]) {
			if i > 0 && len(line+" "+word+continuation) > width {
				lines = append(lines, line+continuation)
				line = indent
			} else if i > 0 {
				line += " "
			}
			line += word
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}
