package consensusd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"syscall"
	"time"

	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/consensusd/internal/bootstrap"
	"github.com/quartet-kv/quartet/consensusd/internal/heal"
	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

const (
	// listenTime is longer than the pauses between the connection attempts of a store or a peer.
	listenTime = 2 * time.Second
	// recoveryPauseMin and recoveryPauseMax bound the pause between two decisions.
	recoveryPauseMin = 10 * time.Millisecond
	recoveryPauseMax = 250 * time.Millisecond
	// usualWaitMax is the wait that an election or the start of a cluster explains. A longer wait is logged as a
	// warning, which is repeated every waitLogInterval.
	usualWaitMax    = 10 * time.Second
	waitLogInterval = time.Minute
	// backupCheckMax limits one check of the backup location, and is also the pause after a failed check.
	backupCheckMax = 10 * time.Second
)

var (
	errNoLog           = errors.New(string(heal.NoLog))
	errBackupUnchecked = errors.New("it has not been checked yet")
)

// faultOf returns the fault that an error shows, or "" if a new log would not help. A failed write is no such
// fault, because the disk must work again first.
func faultOf(err error) heal.Fault {
	_, corrupt := errors.AsType[*raftlog.DamageError](err)
	file, _ := errors.AsType[*fs.PathError](err)
	verdict, _ := errors.AsType[*bootstrap.Verdict](err)
	switch {
	case verdict != nil:
		return verdict.Fault
	case errors.Is(err, errNoLog):
		return heal.NoLog
	case errors.Is(err, errs.ErrMemberRemoved):
		return heal.Removed
	case errors.Is(err, errs.ErrLogLost):
		return heal.Lost
	case corrupt, file != nil && (file.Op == "read" || file.Op == "open") && errors.Is(file.Err, syscall.EIO):
		return heal.Corrupt
	}
	return ""
}

// heals reports whether the member deals with an error itself.
func (c *Consensusd) heals(err error) bool { return c.cfg.SelfHeal && faultOf(err) != "" }

// retire ends the use of an instance that has failed with cause, and returns the error to recover from. If only
// the files have failed, retire opens them again, because a read error may have been temporary.
func (c *Consensusd) retire(ctx context.Context, in *instance, cause error) error {
	_, rows := c.Membership()
	c.peers.Learn(rows...)
	c.store.Store(nil)
	c.directory.Store(nil)
	c.current.Store(nil)
	switch faultOf(cause) {
	case heal.Removed, heal.Lost, heal.Abandoned, heal.SecondCluster, heal.Superseded:
		return cause
	}
	in.log.Error("reading the Raft log failed; opening it again", "err", cause)
	if clock.Sleep(ctx, directoryCheckInterval) != nil {
		return nil
	}
	return c.open(c.configuredLog)
}

// recover makes a new log the current instance. It returns nil without one when ctx ends.
// The process and the other daemons of a compact member keep running during the recovery.
func (c *Consensusd) recover(ctx context.Context, cause error) error {
	blocked := c.metrics().repairBlocked
	defer blocked.Set(0)
	defer c.inquiry.Store(nil)
	e := &heal.Evidence{
		Fault: faultOf(cause), Self: c.members.Find(c.firstID.Member), Cluster: c.firstID.Cluster,
		Listed: c.members, Token: c.cfg.ClusterToken, JoinOnly: c.cfg.Join, AllListed: c.cfg.AllListed,
	}
	checkDirectory := c.expectNoOtherLog(e.Fault)
	if e.Rejoin = c.mayRejoin(); e.Rejoin && e.Fault == heal.Removed {
		c.deps.Log.Info("this member was removed but has a new rejoin token, and asks to join as a new member")
	}
	if c.deps.Backup != nil {
		e.BackupErr = errBackupUnchecked
	}
	if e.Fault == heal.Corrupt || e.Fault == heal.Lost {
		c.deps.Log.Error("this member cannot use its Raft log, and asks the other members to replace it", "cause", string(e.Fault), "detail", detailOf(cause))
	}
	began, pauses := time.Now(), clock.NewBackoff(recoveryPauseMin, recoveryPauseMax)
	var logDue, backupDue time.Duration
	for ; ctx.Err() == nil; _ = pauses.Wait(ctx) {
		waited := time.Since(began)
		e.Listened, e.Peers, e.Store = waited >= listenTime, c.peers.Ask(ctx), c.store.Load()
		if e.BackupErr != nil && waited >= backupDue && e.Fault == heal.NoLog && !slices.ContainsFunc(e.Peers, heal.Peer.HasHistory) {
			e.Backup, e.BackupErr = c.backupExists(ctx)
			backupDue = time.Since(began) + backupCheckMax
			continue // the peers' responses are old by now
		}
		if err := checkDirectory(); err != nil {
			return err
		}
		d := heal.Decide(e)
		c.deps.Log.Debug("recovery decision", "fault", string(e.Fault), "action", d.Action.String())
		reason, err := c.act(ctx, e, d, checkDirectory)
		if reason == "" {
			return err
		}
		c.inquiry.Store(&consensuspb.InquireResponse{
			Content: e.Content(), ClusterId: e.Cluster, Waits: string(e.Fault) + "; " + reason + c.reach.Reasons(), Process: c.process, JoinOnly: e.JoinOnly,
		})
		blocked.Set(1)
		if waited >= max(logDue, listenTime) {
			level := slog.LevelInfo
			if logDue = usualWaitMax; waited >= usualWaitMax {
				level, logDue = slog.LevelWarn, waited+waitLogInterval
			}
			c.deps.Log.Log(ctx, level, "this member has no usable Raft log and waits", "cause", string(e.Fault), "reason", reason)
		}
	}
	return nil
}

// expectNoOtherLog returns a function that fails once the data directory holds a log other than the one with the fault.
func (c *Consensusd) expectNoOtherLog(fault heal.Fault) func() error {
	before, _ := os.Stat(c.cfg.DataDir) // nil if the directory is missing
	hadLog, _ := raftlog.Exists(c.logOptions())
	return func() error {
		now, _ := os.Stat(c.cfg.DataDir)
		if exists, _ := raftlog.Exists(c.logOptions()); exists && (fault == heal.NoLog || !hadLog || !os.SameFile(before, now)) {
			return fmt.Errorf("%s: %w", c.cfg.DataDir, datadir.ErrReplaced)
		}
		return nil
	}
}

// detailOf names the file that has failed, without the advice for members that cannot heal themselves.
func detailOf(cause error) string {
	if d, ok := errors.AsType[*raftlog.DamageError](cause); ok {
		return fmt.Sprintf("%s at offset %d: %s", d.File, d.Offset, d.Reason)
	}
	if file, ok := errors.AsType[*fs.PathError](cause); ok {
		return file.Error()
	}
	return "files were removed or rolled back"
}

func (c *Consensusd) backupExists(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, backupCheckMax)
	defer cancel()
	return c.deps.Backup.Exists(ctx)
}

// act carries out a decision. It returns a reason if the member must decide again. A full disk is such a reason only while
// checkDirectory passes. A new log that was left behind would fail that check, and be reported as data from another volume.
func (c *Consensusd) act(ctx context.Context, e *heal.Evidence, d heal.Decision, checkDirectory func() error) (reason string, err error) {
	if c.deps.Owner != nil && (d.Action == heal.Form || d.Action == heal.Join) {
		if err := c.deps.Owner.BeforeNewLog(); err != nil {
			return "", err
		}
	}
	switch d.Action {
	case heal.Exit:
		return "", errs.ErrMemberRemoved
	case heal.Restore:
		return "", ErrRestore
	case heal.Form:
		c.deps.Log.Info("all members are empty; forming a new cluster")
		return "", c.open(c.newClusterLog)
	case heal.Request:
		self := c.cfg.self()
		self.ReplaceCause = string(e.Fault)
		switch err := c.peers.Admit(ctx, d.Leader, &consensuspb.AdmitRequest{
			Member: self, History: logid.HistoryOf(d.Leader.Status).ID, ReplaceOnly: d.ReplaceOnly, RepairsPerDay: int64(c.cfg.RepairsPerDay),
			Process: c.process,
		}); {
		case errors.Is(err, errs.ErrMemberRemoved):
			return "", err
		case err != nil:
			return "the leader has not admitted this member: " + status.Convert(err).Message(), nil
		}
		e.Admitted = true
		return "the leader has admitted this member", nil
	case heal.Join:
		err := bootstrap.Replace(c.logOptions(), d.Leader.Status, d.Row.Id, d.KeepLog)
		if errors.Is(err, syscall.ENOSPC) && checkDirectory() == nil {
			return "the disk has no space for a new Raft log: " + err.Error(), nil
		}
		if err != nil {
			return "", fmt.Errorf("create a new Raft log: %w", err)
		}
		c.wasMember.Store(true)
		if id := fmt.Sprintf("%x", d.Row.Id); len(d.Row.Replaced) > 0 {
			c.deps.Log.Warn("this member has replaced itself, and votes again when it has caught up", "member", id, "cause", string(e.Fault))
		} else {
			c.deps.Log.Info("this member has joined the cluster", "member", id)
		}
		return "", c.open(c.configuredLog)
	}
	return d.Reason, nil
}
