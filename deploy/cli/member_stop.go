package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

func okToStopCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ok-to-stop NAME|ID...",
		Short: "Check whether members may stop now",
		Long: `Succeeds if a quorum of healthy voters remains without the named members. A healthy voter has all its
daemons, follows the leader, and has applied what was committed when the check began. The command
fails if it cannot tell, and for a voter of a cluster with one or two voters. It changes nothing and
reserves nothing, so run one procedure at a time. Give it the endpoints of all members.

With --strict and no name, it checks that all voters are healthy.`,
		SilenceUsage: true, SilenceErrors: true,
	}
	flags := addClientFlags(cmd.Flags())
	var stop diagnosis.Stop
	cmd.Flags().BoolVar(&stop.Strict, "strict", false, "require all other voters to be healthy, instead of a quorum")
	wait := cmd.Flags().Duration("wait", 0, "wait up to this long until the members may stop; 0 checks once")
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		if len(names) == 0 && !stop.Strict {
			return errors.New("name the members to stop; `quartet member restart-order` lists them")
		}
		stop.Members = names
		success := "ok to stop " + strings.Join(names, " ")
		failure := "not " + success
		if len(names) == 0 {
			success, failure = "all voters are healthy", "not all voters are healthy"
		}
		endpoints, err := newSurvey(flags)
		if err != nil {
			return err
		}
		defer endpoints.close()
		_, err = await(cmd.Context(), *wait, endpoints.ask, func(ctx context.Context, c *gatewaypb.Cluster) error { return endpoints.checkStop(ctx, stop, c) })
		if err != nil {
			return fmt.Errorf("%s: %w", failure, err)
		}
		_, err = fmt.Fprintln(cmd.OutOrStdout(), success)
		return err
	}
	return cmd
}

// checkStop checks a stop against an overview, and then against a new one. The first may be old, because the survey has waited
// for an endpoint that is down. Under load, its stores also trail the commit index, so they get a moment to reach it.
func (s survey) checkStop(ctx context.Context, stop diagnosis.Stop, before *gatewaypb.Cluster) error {
	err := stop.Check(before, &gatewaypb.Cluster{})
	if err != nil {
		return err
	}
	if stop.Check(before, before) != nil {
		_ = clock.Sleep(ctx, waitPause) // the next request reports the end of ctx
	}
	now, err := s.responding().ask(ctx)
	if err != nil {
		return err
	}
	return stop.Check(now, before)
}

func restartOrderCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restart-order",
		Short: "Print the members in the order in which to restart them",
		Long: `Prints one name per line: unhealthy members first, then learners, then followers, and the leader last.
Before each stop, run quartet member ok-to-stop. The command fails unless an endpoint has a quorum.`,
		Args: cobra.NoArgs, SilenceUsage: true, SilenceErrors: true,
	}
	flags := addClientFlags(cmd.Flags())
	wait := cmd.Flags().Duration("wait", 0, "wait up to this long for a quorum; 0 checks once")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		endpoints, err := newSurvey(flags)
		if err != nil {
			return err
		}
		defer endpoints.close()
		last, err := await(cmd.Context(), *wait, endpoints.ask, func(_ context.Context, c *gatewaypb.Cluster) error { return diagnosis.CheckView(c) })
		if err != nil {
			return fmt.Errorf("the order is unknown: %w", err)
		}
		_, err = fmt.Fprintln(cmd.OutOrStdout(), strings.Join(diagnosis.RestartOrder(last), "\n"))
		return err
	}
	return cmd
}
