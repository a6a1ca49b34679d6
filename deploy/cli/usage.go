package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/keytext"
)

const usageTimeout = 5 * time.Minute

type usageOptions struct {
	client       *clientFlags
	depth, limit uint32
	format       string
}

func usageCommand() *cobra.Command {
	var o usageOptions
	cmd := &cobra.Command{
		Use:   "usage [PREFIX]",
		Short: "Show keys and bytes by prefix, the largest keys, and the keys with the most versions",
		Long: `Counts the keys under PREFIX, or all keys, at one revision. A level of a prefix ends with "/".
PREFIX is written as the report prints it, with Go's escape sequences for backslashes and unprintable bytes.
LIVE is the uncompressed size of the current versions, and HISTORY is what a compaction can free.
One store reads its index, but no values. If auth is enabled, the command requires the root role.`,
		Args: cobra.MaximumNArgs(1), SilenceUsage: true, SilenceErrors: true,
		RunE: func(cmd *cobra.Command, args []string) error { return o.run(cmd, strings.Join(args, "")) },
	}
	o.client = addClientFlags(cmd.Flags())
	cmd.Flags().Uint32Var(&o.depth, "depth", 0, `number of levels below PREFIX; 0 selects 3 without a prefix, 1 if it ends with "/", and otherwise 2`)
	cmd.Flags().Uint32Var(&o.limit, "limit", 10, "maximum number of rows under each prefix, and in each list of keys; 0 selects the default")
	addFormatFlag(cmd, &o.format)
	return cmd
}

// run prints the report. A prefix that looks like an address gets a hint, unless the cluster has such keys.
func (o *usageOptions) run(cmd *cobra.Command, escaped string) error {
	if o.format != "table" && o.format != "json" {
		return fmt.Errorf("--write-out=%s: use table or json", o.format)
	}
	prefix, err := unescapePrefix(escaped)
	if err != nil {
		return err
	}
	found := false
	mistaken := isEndpoints(escaped) && !cmd.Flags().Changed("endpoints")
	defer func() {
		if mistaken && !found {
			fmt.Fprintf(cmd.ErrOrStderr(), "hint: the argument is a key prefix; did you mean --endpoints=%s?\n", keytext.HidePasswords(escaped))
		}
	}()
	client, err := o.client.connect()
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(cmd.Context(), usageTimeout)
	defer cancel()
	request := &gatewaypb.UsageRequest{Prefix: []byte(prefix), Depth: cmp.Or(o.depth, defaultDepth(prefix)), Limit: o.limit}
	r, err := getReport(ctx, client, func(conn *grpc.ClientConn) (*gatewaypb.UsageReport, error) {
		return gatewaypb.NewUsageClient(conn).Get(ctx, request)
	})
	if err != nil {
		return fmt.Errorf("get the usage from %s: %w", strings.Join(client.Endpoints(), ","), err)
	}
	found = r.Total.GetVersions() > 0
	report := usageReport{r.Revision, r.CompactRevision, newUsageRow(r.Total), convertEach(r.LargestKeys, newUsageRow), convertEach(r.MostVersions, newUsageRow)}
	if o.format == "json" {
		return json.NewEncoder(cmd.OutOrStdout()).Encode(report)
	}
	_, err = io.WriteString(cmd.OutOrStdout(), report.tables())
	return err
}

// unescapePrefix reverses keytext.Escape. Unlike strconv.Unquote, it keeps all bytes outside of escape sequences.
func unescapePrefix(text string) (string, error) {
	var prefix []byte
	for text != "" {
		if text[0] != '\\' {
			prefix, text = append(prefix, text[0]), text[1:]
			continue
		}
		char, multibyte, rest, err := strconv.UnquoteChar(text, 0)
		if err != nil {
			return "", errors.New(`the prefix has an invalid escape sequence: write a backslash as \\`)
		}
		if text = rest; multibyte {
			prefix = append(prefix, string(char)...)
		} else {
			prefix = append(prefix, byte(char))
		}
	}
	return string(prefix), nil
}

func defaultDepth(prefix string) uint32 {
	switch {
	case prefix == "":
		return 3 // such as /, /registry/ and /registry/pods/
	case strings.HasSuffix(prefix, "/"):
		return 1
	default:
		return 2
	}
}

// usageReport is a gatewaypb.UsageReport whose names are escaped text. No list is nil.
type usageReport struct {
	Revision        int64      `json:"revision"`
	CompactRevision int64      `json:"compact_revision"`
	Total           usageRow   `json:"total"`
	LargestKeys     []usageRow `json:"largest_keys"`
	MostVersions    []usageRow `json:"most_versions"`
}

type usageRow struct {
	Name            string     `json:"name"`
	Keys            int64      `json:"keys"`
	LiveBytes       int64      `json:"live_bytes"`
	HistoryBytes    int64      `json:"history_bytes"`
	Versions        int64      `json:"versions"`
	Children        []usageRow `json:"children"`
	OmittedChildren int64      `json:"omitted_children"`
}

func newUsageRow(s *gatewaypb.Space) usageRow {
	return usageRow{
		keytext.Escape(s.GetName()), s.GetKeys(), s.GetLiveBytes(), s.GetHistoryBytes(), s.GetVersions(),
		convertEach(s.GetChildren(), newUsageRow), s.GetOmittedChildren(),
	}
}

const usageColumns = "%9v  %8s  %8s  %9v  %s\n"

func (r usageReport) tables() string {
	var text strings.Builder
	fmt.Fprintf(&text, "revision %d (compacted at %d)\n", r.Revision, r.CompactRevision)
	table := func(title string, rows ...usageRow) {
		if len(rows) > 0 {
			fmt.Fprintf(&text, "\n"+usageColumns, "KEYS", "LIVE", "HISTORY", "VERSIONS", title)
		}
		for _, row := range rows {
			row.write(&text, "")
		}
	}
	table("PREFIX", r.Total)
	table("LARGEST KEYS", r.LargestKeys...)
	table("KEYS WITH THE MOST VERSIONS", r.MostVersions...)
	return text.String()
}

// write prints a row, its children, and a row for what the children leave.
func (r usageRow) write(text *strings.Builder, indent string) {
	fmt.Fprintf(text, usageColumns, r.Keys, size(r.LiveBytes), size(r.HistoryBytes), r.Versions, indent+cmp.Or(r.Name, "(all keys)"))
	rest := usageRow{Name: "(other keys)", Keys: r.Keys, LiveBytes: r.LiveBytes, HistoryBytes: r.HistoryBytes, Versions: r.Versions}
	for _, child := range r.Children {
		child.write(text, indent+"  ")
		rest.Keys, rest.Versions = rest.Keys-child.Keys, rest.Versions-child.Versions
		rest.LiveBytes, rest.HistoryBytes = rest.LiveBytes-child.LiveBytes, rest.HistoryBytes-child.HistoryBytes
	}
	if r.OmittedChildren > 0 {
		rest.Name = "(the rest, with " + english.Plural(int(r.OmittedChildren), "prefix", "prefixes") + ")"
	}
	if r.OmittedChildren > 0 || len(r.Children) > 0 && rest.Versions > 0 {
		rest.write(text, indent+"  ")
	}
}
