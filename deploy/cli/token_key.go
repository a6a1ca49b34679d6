package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

const replaceKeyTimeout = 30 * time.Second

func replaceTokenKeyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "replace-token-key",
		Short: "Replace the key that signs tokens, while auth stays enabled",
		Long: `Gives the cluster a new random key, which revokes all simple tokens and ends their watch and keep-alive streams.
Run it after a data directory has been cloned or has leaked. Change the passwords first, because the copy has their hashes.
clientv3 logs in again by itself, and resumes its watches. Other clients must log in again.
The command requires the root role and a quorum. Repeating it is safe.`,
		Args: cobra.NoArgs, SilenceUsage: true, SilenceErrors: true,
	}
	flags := addClientFlags(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		client, err := flags.connect()
		if err != nil {
			return err
		}
		defer client.Close()
		ctx, cancel := context.WithTimeout(cmd.Context(), replaceKeyTimeout)
		defer cancel()
		_, err = getReport(ctx, client, func(conn *grpc.ClientConn) (*gatewaypb.ReplaceKeyResponse, error) {
			return gatewaypb.NewTokensClient(conn).ReplaceKey(ctx, &gatewaypb.ReplaceKeyRequest{})
		})
		if err != nil {
			return fmt.Errorf("replace the key that signs tokens: %w", err)
		}
		_, err = fmt.Fprintln(cmd.OutOrStdout(), "The key that signs tokens is replaced. A gateway that is cut off accepts old tokens for stale reads until it returns.")
		return err
	}
	return cmd
}
