package cli

import (
	"errors"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/migrate"
)

// benchCommand adds the client flags to "quartet bench". The benchmark keeps its own --endpoints, which has no
// default, so that it loads only a cluster that the user has named.
func benchCommand() *cobra.Command {
	client := addClientFlags(new(pflag.FlagSet))
	var config clientv3.Config
	cmd := bench.Command(func(endpoints []string) (clientv3.Config, error) {
		err := client.fs.Set("endpoints", strings.Join(endpoints, ","))
		if err != nil {
			return config, err
		}
		config, err = client.config()
		if err != nil {
			return config, err
		}
		config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(keepConnectionError))
		return config, checkWaiting(config)
	})
	flags := cmd.Flags()
	flags.AddFlagSet(client.fs) // skips --endpoints
	variable := clientVariables["endpoints"]
	flags.Lookup("endpoints").Usage += "; with --targets or --compare-engines, the variable is ignored ($" + variable + ")"
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if flags.Changed("endpoints") || flags.Changed("targets") || flags.Changed("compare-engines") {
			return nil
		}
		return flags.Set("endpoints", os.Getenv(variable))
	}
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		err := run(cmd, args)
		if migrate.IsUnavailable(err) {
			return errors.Join(askHealth(config), err) // err may say how to clean up, so the reason must not replace it
		}
		return err
	}
	return cmd
}
