package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"go.etcd.io/etcd/etcdutl/v3/snapshot"

	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/stored/offline"
)

func snapshotStatus() *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:   "status FILE",
		Short: "Verify a snapshot and print its hash, revision, number of keys and size",
		Long:  `Prints what "etcdutl snapshot status" prints. It also verifies the checksum, if the file has one.`,
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := offline.InspectSnapshot(args[0], true, nil); err != nil {
				return err
			}
			status, err := snapshot.NewV3(zap.NewNop()).Status(args[0])
			if err != nil {
				return err
			}
			return printSnapshotStatus(cmd.OutOrStdout(), format, status)
		},
	}
	cmd.Flags().StringVarP(&format, "write-out", "w", "simple", "output format: simple, table, json or fields")
	settings.Caseless.Mark(cmd.Flags(), "write-out")
	return cmd
}

func printSnapshotStatus(out io.Writer, format string, s snapshot.Status) (err error) {
	values := []string{fmt.Sprintf("%x", s.Hash), fmt.Sprint(s.Revision), fmt.Sprint(s.TotalKey), humanize.Bytes(uint64(s.TotalSize)), s.Version}
	switch format {
	case "simple":
		_, err = fmt.Fprintln(out, strings.Join(values, ", "))
	case "json":
		err = json.NewEncoder(out).Encode(s)
	case "fields":
		_, err = fmt.Fprintf(out, "\"Hash\" : %d\n\"Revision\" : %d\n\"Keys\" : %d\n\"Size\" : %d\n\"Version\" : %s\n",
			s.Hash, s.Revision, s.TotalKey, s.TotalSize, s.Version)
	case "table":
		rule, head, row := "+", "|", "|"
		for i, title := range []string{"HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"} {
			width := max(len(title), len(values[i]))
			rule += strings.Repeat("-", width+2) + "+"
			head += fmt.Sprintf(" %*s |", width, title)
			row += fmt.Sprintf(" %*s |", width, values[i])
		}
		_, err = fmt.Fprintln(out, strings.Join([]string{rule, head, rule, row, rule}, "\n"))
	default:
		err = fmt.Errorf("--write-out=%s: use simple, table, json or fields", format)
	}
	return err
}
