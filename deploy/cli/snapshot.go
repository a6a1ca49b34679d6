package cli

import (
	"context"
	"fmt"
	"text/tabwriter"

	"github.com/spf13/cobra"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/v3/snapshot"

	"github.com/quartet-kv/quartet/deploy/bar"
	"github.com/quartet-kv/quartet/stored"
)

func snapshotCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Save, inspect and restore snapshots",
		Long:  "Snapshots have etcd's file format. Quartet restores etcd's snapshots, and etcd restores Quartet's.",
	}
	cmd.AddCommand(snapshotSave(), snapshotStatus(), snapshotInspect(), snapshotRestore())
	return cmd
}

func snapshotSave() *cobra.Command {
	var flags *clientFlags
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Save a snapshot from the first reachable endpoint to a file",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := flags.config()
			if err != nil {
				return err
			}
			client, err := flags.connect()
			if err != nil {
				return err
			}
			defer client.Close()
			endpoint, err := answering(cmd.Context(), client)
			if err != nil {
				return err
			}
			c.Endpoints = []string{endpoint} // a snapshot is one member's
			b := bar.New(cmd.ErrOrStderr())
			b.Report("waiting for the member to create the snapshot", 0, 0)
			c.DialOptions = append(c.DialOptions, grpc.WithChainStreamInterceptor(reportDownload(b)))
			_, err = snapshot.SaveWithVersion(cmd.Context(), zap.NewNop(), c, args[0])
			b.Clear()
			if err != nil {
				return err
			}
			fmt.Fprintln(cmd.OutOrStdout(), "Snapshot saved at", args[0])
			return nil
		},
	}
	flags = addClientFlags(cmd.Flags())
	return cmd
}

// reportDownload shows how far a snapshot has come. Its messages say how much remains,
// which etcd's client keeps to itself.
func reportDownload(b *bar.Bar) grpc.StreamClientInterceptor {
	return func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		stream, err := open(ctx, desc, conn, method, opts...)
		if err != nil {
			return nil, err
		}
		return &download{ClientStream: stream, bar: b}, nil
	}
}

type download struct {
	grpc.ClientStream
	bar   *bar.Bar
	bytes int64
}

func (d *download) RecvMsg(m any) error {
	err := d.ClientStream.RecvMsg(m)
	if chunk, ok := m.(*pb.SnapshotResponse); ok && err == nil {
		d.bytes += int64(len(chunk.Blob))
		d.bar.Report("saving", d.bytes, d.bytes+int64(chunk.RemainingBytes))
	}
	return err
}

func snapshotInspect() *cobra.Command {
	unchecked := false
	cmd := &cobra.Command{
		Use:   "inspect FILE",
		Short: "Verify a snapshot and summarize its contents",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			b := bar.New(cmd.ErrOrStderr())
			info, err := stored.InspectSnapshot(args[0], unchecked, b.Report)
			b.Clear()
			if err != nil {
				return err
			}
			w := tabwriter.NewWriter(cmd.OutOrStdout(), 0, 0, 2, ' ', 0)
			for _, line := range []struct {
				name  string
				value any
			}{
				{"revision", info.Revision}, {"compact revision", max(0, info.Compact)}, {"key versions", info.Versions},
				{"leases", info.Leases}, {"auth enabled", info.Auth}, {"bytes", info.Bytes}, {"sha256", fmt.Sprintf("%x", info.Sum)},
			} {
				fmt.Fprintf(w, "%s\t%v\n", line.name, line.value)
			}
			return w.Flush()
		},
	}
	addUnchecked(cmd, &unchecked)
	return cmd
}

func addUnchecked(cmd *cobra.Command, to *bool) {
	cmd.Flags().BoolVar(to, "skip-hash-check", false, "accept a file without a checksum, such as a database copied from etcd's data directory")
}
