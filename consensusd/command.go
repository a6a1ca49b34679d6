package consensusd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/consensus"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/socket"
)

// Command returns the daemon's command line without --restore-from.
func Command() *cobra.Command { return CommandWithBackup(nil) }

// CommandWithBackup returns the daemon's command line. open parses the value of --restore-from, and does no I/O.
func CommandWithBackup(open func(url string) (Backup, error)) *cobra.Command {
	cfg := &commandConfig{Config: DefaultConfig(), open: open}
	var cmd *cobra.Command
	cmd = daemon.Command("consensusd", "Run the consensus daemon (Raft log and membership)", cfg, func(env daemon.Env) (daemon.Service, error) {
		backup, err := cfg.backup()
		if err != nil {
			return nil, err
		}
		c, err := New(cfg.Config, Deps{Log: env.Log, Metrics: env.Metrics, Dialer: env.Dialer, Backup: backup})
		if err == nil && cmd.Flag("tls-ca").Value.String() == "" && !socket.IsLocal(cmd.Flag("listen").Value.String()) {
			c.clientSettings[consensus.OpenPeerPort] = "--tls-cert, --tls-key and --tls-ca on all daemons"
		}
		return standalone{c}, err
	})
	return cmd
}

// commandConfig adds --restore-from to Config.
type commandConfig struct {
	Config
	restoreFrom string
	open        func(url string) (Backup, error)
}

// AddFlags implements daemon.Config.
func (c *commandConfig) AddFlags(fs *pflag.FlagSet) {
	c.Config.AddFlags(fs)
	if c.open != nil {
		fs.StringVar(&c.restoreFrom, "restore-from", "", "with --self-heal, location of the cluster's backup; no empty cluster forms unless the location is empty")
	}
}

// Validate implements daemon.Config.
func (c *commandConfig) Validate() error {
	_, err := c.backup()
	return errors.Join(c.Config.Validate(), err)
}

// backup returns the location of --restore-from, or nil without that flag.
func (c *commandConfig) backup() (Backup, error) {
	switch {
	case c.restoreFrom == "":
		return nil, nil
	case !c.SelfHeal:
		return nil, errors.New("--restore-from requires --self-heal")
	}
	return c.open(c.restoreFrom)
}

// standalone is a consensusd that cannot restore a backup, because another process owns the store's directory.
type standalone struct{ *Consensusd }

// Run runs the daemon. If the cluster needs a restore, the error names the commands for separate daemons.
func (s standalone) Run(ctx context.Context) error {
	err := s.Consensusd.Run(ctx)
	if errors.Is(err, ErrRestore) {
		return fmt.Errorf(`%w: stop all daemons, run "quartet backup restore --from URL --to-revision N --bump-revision B --data-dir DIR" for each member `+
			"with the same N and B, and start its consensusd on DIR/consensus and its stored on DIR/store", err)
	}
	return err
}

const (
	// readyPause is the pause between two checks of Ready.
	readyPause = 50 * time.Millisecond
	// storeStatusMax limits a request for the status of the local store.
	storeStatusMax = 5 * time.Second
)

// Ready returns when the member votes or was added as a learner, and fails only when ctx ends. With SelfHeal, a leader must
// have accepted the log, because the member may still replace itself before that.
//
// The promotion waits for the local store, so Ready extends the start timeout while that store makes progress.
func (s standalone) Ready(ctx context.Context) error {
	var progress string
	for {
		in := s.current.Load()
		if in != nil {
			st, _ := in.node.Observe()
			pending := membership.List(st.Members).Find(st.MemberId).GetPendingVoter()
			if !pending && (!s.cfg.SelfHeal || !st.Unconfirmed) {
				return nil
			}
			if now := s.storeProgress(ctx); now != "" && now != progress {
				progress = now
				daemon.ExtendStart(ctx)
			}
		}
		err := clock.Sleep(ctx, readyPause)
		if err != nil {
			return err
		}
	}
}

// storeProgress returns a text that changes whenever the local store advances, or "" if the store does not respond.
func (s standalone) storeProgress(ctx context.Context) string {
	addr := s.cfg.self().StoreAddress
	if addr == "" {
		return ""
	}
	conn, err := s.deps.Dialer.Dial(addr, dial.Control)
	if err != nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, storeStatusMax)
	defer cancel()
	st, err := storepb.NewStoreClient(conn).GetStatus(ctx, &storepb.GetStatusRequest{WithoutDiskBytes: true})
	if err != nil {
		return ""
	}
	return fmt.Sprint(st.Applied.GetIndex(), st.Transfer, st.Activity)
}
