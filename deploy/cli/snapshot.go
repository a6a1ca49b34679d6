package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"text/tabwriter"

	"github.com/spf13/cobra"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/snapshot"

	"github.com/quartet-kv/quartet/deploy/internal/bar"
	"github.com/quartet-kv/quartet/stored/offline"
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
	var acceptStale bool
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Save a snapshot with every acknowledged write to a file",
		Long: `Saves a snapshot that has every write that was acknowledged before the command began. The command
uses the first endpoint that can confirm this with a quorum, and fails if there is none.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := flags.config()
			if err != nil {
				return err
			}
			var failures []error
			for _, endpoint := range fromFirstRunning(cmd.Context(), c) {
				err := saveSnapshot(cmd.Context(), c, endpoint, args[0], acceptStale, cmd.ErrOrStderr())
				if err == nil {
					fmt.Fprintln(cmd.OutOrStdout(), "Snapshot saved at", args[0])
					return nil
				}
				if isFinal(err) {
					return err
				}
				failures = append(failures, fmt.Errorf("%s: %w", endpoint, withRemedy(err)))
			}
			advice := errNoSnapshot
			if errors.Is(errors.Join(failures...), errUnconfirmed) {
				advice = errNoCurrentSnapshot
			}
			return errors.Join(append(failures, advice)...)
		},
	}
	flags = addClientFlags(cmd.Flags())
	cmd.Flags().BoolVar(&acceptStale, "accept-stale", false, "save the data of the first endpoint that responds, even without a quorum; acknowledged writes may be missing")
	return cmd
}

// isFinal reports whether every other endpoint would fail too, because the cause is the local file or the login.
func isFinal(err error) bool {
	_, path := errors.AsType[*fs.PathError](err)
	_, link := errors.AsType[*os.LinkError](err)
	err = rpctypes.Error(err)
	return path || link || errors.Is(err, rpctypes.ErrAuthFailed) || errors.Is(err, rpctypes.ErrUserEmpty) || errors.Is(err, rpctypes.ErrPermissionDenied)
}

var (
	errUnconfirmed       = errors.New("the endpoint cannot confirm with a quorum that its data is current")
	errNoCurrentSnapshot = errors.New("no endpoint has sent a snapshot with every acknowledged write; " +
		"to rescue the data of a member without a quorum, add --accept-stale")
	errNoSnapshot = errors.New("no endpoint has sent a snapshot; if a member runs without a quorum, which a login with a password needs, " +
		`stop that member and run "quartet store snapshot"`)
)

// saveSnapshot saves the snapshot of one endpoint at path. After an error, path is unchanged.
func saveSnapshot(ctx context.Context, c clientv3.Config, endpoint, path string, acceptStale bool, messages io.Writer) error {
	c.Endpoints = []string{endpoint}
	client, err := dialCluster(c)
	if err != nil {
		return err
	}
	defer client.Close()
	probe, cancel := context.WithTimeout(ctx, endpointWithin)
	defer cancel()
	if _, err := client.Status(probe, endpoint); err != nil {
		return err
	}
	if !acceptStale {
		// After a linearizable read, a member of etcd has applied every acknowledged write. A gateway chooses a
		// store that has them too, and fails instead if the required leader is lost.
		read, cancel := context.WithTimeout(ctx, askMax)
		defer cancel()
		if _, err := client.Get(read, "\x00", clientv3.WithCountOnly()); isFinal(err) {
			return err
		} else if err != nil {
			return explainedError{errUnconfirmed.Error() + ": " + withRemedy(err).Error(), errUnconfirmed}
		}
		ctx = clientv3.WithRequireLeader(ctx)
	}
	b := bar.New(messages)
	defer b.Clear()
	b.Report("waiting for the member to create the snapshot", 0, 0)
	c.DialOptions = append(slices.Clip(c.DialOptions), grpc.WithChainStreamInterceptor(reportDownload(b)))
	_, err = snapshot.SaveWithVersion(ctx, zap.NewNop(), c, path)
	return err
}

// reportDownload shows the progress of a snapshot, which etcd's client does not expose. It also makes the download fail
// when the endpoint becomes unavailable, where that client would wait silently and without a limit.
func reportDownload(b *bar.Bar) grpc.StreamClientInterceptor {
	return func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		stream, err := open(ctx, desc, conn, method, append(opts, grpc.WaitForReady(false))...)
		if err != nil {
			return nil, withoutRetry(err)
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
	return withoutRetry(err)
}

func snapshotInspect() *cobra.Command {
	unchecked := false
	cmd := &cobra.Command{
		Use:   "inspect FILE",
		Short: "Verify a snapshot and summarize its contents",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			b := bar.New(cmd.ErrOrStderr())
			info, err := offline.InspectSnapshot(args[0], unchecked, b.Report)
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
