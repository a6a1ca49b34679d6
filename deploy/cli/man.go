package cli

import (
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/lib/version"
)

// manCommand returns the hidden command with which a release writes its manual pages.
func manCommand() *cobra.Command {
	dir := "man"
	cmd := &cobra.Command{
		Use:    "man",
		Short:  "Write a manual page for each command",
		Hidden: true,
		Args:   cobra.NoArgs, SilenceUsage: true, SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := os.MkdirAll(dir, 0o755); err != nil {
				return fmt.Errorf("--dir=%s: %w", dir, err)
			}
			root := cmd.Root()
			root.DisableAutoGenTag = true
			convertHelpToMarkdown(root)
			header := doc.GenManHeader{Section: "1", Source: "Quartet " + version.Release, Manual: "Quartet Manual"}
			return doc.GenManTree(root, &header, dir)
		},
	}
	cmd.Flags().StringVar(&dir, "dir", dir, "directory to which the manual pages are written")
	return cmd
}

// convertHelpToMarkdown rewrites the plain help texts of cmd and its subcommands. Cobra renders them as Markdown,
// which would drop "<name>" as an HTML tag and the underscores of "QUARTET_MEMBER_*" as emphasis.
func convertHelpToMarkdown(cmd *cobra.Command) {
	cmd.Short = markdownLiteral(cmd.Short)
	paragraphs := strings.Split(cmd.Long, "\n\n")
	for i, paragraph := range paragraphs {
		if indentedLine.MatchString(paragraph) { // a list or a command, whose line breaks matter
			paragraphs[i] = "```\n" + strings.TrimRight(paragraph, "\n") + "\n```"
		} else {
			paragraphs[i] = markdownLiteral(paragraph)
		}
	}
	cmd.Long = strings.Join(paragraphs, "\n\n")
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
		flag.Usage = "\n> " + markdownLiteral(flag.Usage) // a block quote, which is indented below the flag's name
	})
	for _, sub := range cmd.Commands() {
		convertHelpToMarkdown(sub)
	}
}

var (
	indentedLine   = regexp.MustCompile(`(?m)^[ \t]`)
	markdownSymbol = regexp.MustCompile("[\\\\`*_<>|\\[\\]]")
)

func markdownLiteral(text string) string { return markdownSymbol.ReplaceAllString(text, `\$0`) }
