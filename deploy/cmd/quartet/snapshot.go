package main

import (
	"context"
	"fmt"
	"path/filepath"
	"text/tabwriter"

	"github.com/spf13/cobra"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/v3/snapshot"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/bar"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/datadir"
	"github.com/quartet-kv/quartet/stored"
)

// restoredEpoch is that of every restored cluster: it has nothing before.
const restoredEpoch = 2

func snapshotCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Save a cluster's state, look into such a file, make a new cluster of it",
		Long:  "The files are etcd's: each side's tools take those of the other.",
	}
	cmd.AddCommand(snapshotSave(), snapshotInspect(), snapshotRestore())
	return cmd
}

func snapshotSave() *cobra.Command {
	var flags *clientFlags
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Write the state that the first endpoint that answers has to a file",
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
			b.Report("the member writes the snapshot", 0, 0)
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
		Short: "Check a file and show what is in it",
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
				{"revision", info.Revision}, {"compact revision", max(0, info.Compact)}, {"versions of keys", info.Versions},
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
	cmd.Flags().BoolVar(to, "skip-hash-check", false, "take a database that was copied out of etcd's data directory and has no checksum behind it")
}

func snapshotRestore() *cobra.Command {
	c := stored.RestoreConfig{Engine: stored.EngineBadger, Epoch: restoredEpoch, Bump: 1_000_000_000}
	dir, members := "", 0
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Make the data directory of a new cluster of a file",
		Long: `Makes a data directory that a new cluster starts with. For "quartet member" run it once for
each member, with the member's --data-dir and the same file; for "quartet up" run it once, with --members.

Revisions go on a billion later than the file's and everything before that is compacted, so that
whoever watched or cached the old cluster is told so and never sees a revision twice. With
--bump-revision=0 revisions and history are the file's, as etcd restores them.

Users, roles and permissions come along. Whoever has the file can make tokens for the new cluster
until auth is disabled and enabled once.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c.File = args[0]
			dirs := []string{dir}
			if members > 0 {
				dirs = nil
				for i := 1; i <= members; i++ {
					dirs = append(dirs, filepath.Join(dir, fmt.Sprintf("m%d", i)))
				}
			}
			for _, d := range dirs {
				if err := restoreMember(c, d, bar.New(cmd.ErrOrStderr())); err != nil {
					return err
				}
				fmt.Fprintln(cmd.OutOrStdout(), "restored", d)
			}
			return nil
		},
	}
	fs := cmd.Flags()
	fs.StringVar(&dir, "data-dir", "quartet-data", "data directory to make")
	fs.IntVar(&members, "members", 0, "make the directories of so many members below it, as \"quartet up\" has them")
	fs.StringVar(&c.Engine, "engine", c.Engine, "storage engine that the members will be started with")
	fs.Int64Var(&c.Bump, "bump-revision", c.Bump, "how much later revisions go on; 0 keeps the file's, and its history")
	addUnchecked(cmd, &c.Unchecked)
	return cmd
}

// restoreMember makes one member's directory, of which nothing may be there.
func restoreMember(c stored.RestoreConfig, dir string, b *bar.Bar) error {
	defer b.Clear()
	if c.Bump < 0 {
		return fmt.Errorf("--bump-revision=%d: revisions do not move back", c.Bump)
	}
	if entries, err := datadir.Entries(dir); err != nil {
		return err
	} else if len(entries) > 0 {
		return fmt.Errorf("%s is not empty: name another --data-dir", dir)
	}
	c.DataDir = filepath.Join(dir, "store")
	if err := stored.Restore(c, daemon.NewLog("warn"), b.Report); err != nil {
		return err
	}
	return consensusd.SetEpoch(filepath.Join(dir, "consensus"), c.Epoch)
}
