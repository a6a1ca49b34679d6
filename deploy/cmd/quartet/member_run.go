package main

import (
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/deploy/allinone"
	"github.com/quartet-kv/quartet/deploy/etcdflags"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/trace"
)

// runMember runs a member until it fails or the process is told to stop. readLevel returns the log
// level after a SIGHUP; it is nil without a configuration file.
func runMember(cmd *cobra.Command, c etcdflags.Config, own allinone.Options, readLevel func() (string, error)) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	log := daemon.NewReloadedLog(ctx, c.LogLevel, readLevel)
	for _, f := range c.WithoutEffect {
		log.Warn("flag has no effect", "flag", f)
	}
	own.Memory.Budget = allinone.MemoryPolicy(1, 1).Apply(own.Memory.Budget, log)
	stopTracing, err := trace.Start(ctx, c.Trace)
	if err != nil {
		return err
	}
	defer daemon.StopTracing(stopTracing)
	member, err := allinone.OpenMember(ctx, c, own, log)
	if err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return member.Run(ctx) })
	g.Go(func() error {
		// A member alone waits for the others as long as it takes.
		if err := announce(ctx, cmd.OutOrStdout(), c.Gateway.ClientListen, member.Ready); err != nil && ctx.Err() == nil {
			return err
		}
		return nil
	})
	return g.Wait()
}
