package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/deploy/internal/backup"
	"github.com/quartet-kv/quartet/deploy/internal/bar"
	"github.com/quartet-kv/quartet/deploy/internal/objects"
	"github.com/quartet-kv/quartet/deploy/internal/restore"
)

const backupURLForms = "a directory, or s3://BUCKET/PREFIX?endpoint=URL&region=REGION"

func backupCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "backup",
		Short: "Back up a cluster continuously, and restore any revision or time",
		Long: `A backup consists of chains. A chain has base snapshots and every revision after its oldest base.
The source is Quartet or etcd 3.4 to 3.7. The target is a directory or an S3-compatible bucket.`,
	}
	cmd.AddCommand(backupRun(), backupList(), backupVerify(), backupRestore())
	return cmd
}

func addBackupFrom(cmd *cobra.Command, url *string) {
	cmd.Flags().StringVar(url, "from", "", "location of the backup: "+backupURLForms+" (required)")
}

// openBackup opens the value of --from or --to. Its errors omit the URL, which might contain a secret.
func openBackup(flag, url string) (objects.Store, error) {
	if url == "" {
		return nil, fmt.Errorf("%s is required: %s", flag, backupURLForms)
	}
	target, err := objects.Open(url)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", flag, err)
	}
	return target, nil
}

func withBackupRemedy(err error) error {
	if errors.Is(err, objects.ErrNoDirectory) {
		return fmt.Errorf("%w: the directory of --from does not exist", backup.ErrNoBackup)
	}
	if errors.Is(err, backup.ErrEncrypted) {
		return fmt.Errorf("%w; give its private key with --identity-file", err)
	}
	if errors.Is(err, backup.ErrNoBackup) {
		return fmt.Errorf(`%w: check that --from is the --to of "quartet backup run", and that its first base is complete`, err)
	}
	return err
}

func printWarnings(w io.Writer, warnings []error) {
	for _, warning := range warnings {
		fmt.Fprintln(w, "warning:", warning)
	}
}

func backupList() *cobra.Command {
	var from, format string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "Show the revisions and times that a backup can restore",
		Long: `Shows the ranges of revisions and times that a backup can restore, oldest first. The command
warns of missing files. It reads no base and no changes; "quartet backup verify" finds corrupt files.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if format != "table" && format != "json" {
				return fmt.Errorf("--write-out=%s: use table or json", format)
			}
			target, err := openBackup("--from", from)
			if err != nil {
				return err
			}
			ranges, problems, err := backup.List(cmd.Context(), target)
			if err != nil {
				return withBackupRemedy(err)
			}
			printWarnings(cmd.ErrOrStderr(), problems)
			if format == "json" {
				return json.NewEncoder(cmd.OutOrStdout()).Encode(append([]backup.Range{}, ranges...))
			}
			w := tabwriter.NewWriter(cmd.OutOrStdout(), 0, 0, 2, ' ', 0)
			fmt.Fprintln(w, "CHAIN\tFIRST REVISION\tLAST REVISION\tFIRST TIME\tLAST TIME\tBASES\tSIZE")
			for _, r := range ranges {
				fmt.Fprintf(w, "%s\t%d\t%d\t%s\t%s\t%d\t%s\n", r.Chain, r.FirstRevision, r.LastRevision,
					backup.FormatTime(r.FirstTime), backup.FormatTime(r.LastTime), r.Bases, humanize.IBytes(uint64(r.Bytes)))
			}
			return w.Flush()
		},
	}
	addBackupFrom(cmd, &from)
	addFormatFlag(cmd, &format)
	return cmd
}

// backupVerify returns "backup verify". It handles signals, so that a trial restore removes its plain text.
func backupVerify() *cobra.Command {
	var from, identityFile, tempDir string
	var ageMax time.Duration
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Read a whole backup and name every corrupt or missing file",
		Long: `Reads every file of a backup, and checks the checksums and that no revision is missing. The exit
status is 1 if a file is corrupt or missing, if the backup is older than --max-age, or if a restore
would require --chain. With --temp-dir, the command also tries a restore of the newest revision. The backup
process may continue to run. Without --identity-file, encrypted files are checked by their checksums.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			context.AfterFunc(ctx, stop) // a second signal ends the process at once
			_, err := os.Stat(tempDir)
			if tempDir != "" && err != nil {
				return fmt.Errorf("--temp-dir: %w", err)
			}
			if ageMax < 0 {
				return fmt.Errorf("--max-age=%v: must not be negative", ageMax)
			}
			identities, err := loadIdentities("--identity-file", identityFile)
			if err != nil {
				return err
			}
			target, err := openBackup("--from", from)
			if err != nil {
				return err
			}
			b := bar.New(cmd.ErrOrStderr())
			v, err := backup.Verify(ctx, target, identities, b.Report)
			b.Clear()
			for _, problem := range v.Problems {
				fmt.Fprintln(cmd.OutOrStdout(), problem)
			}
			if err != nil {
				return withBackupRemedy(err)
			}
			if len(v.Problems) > 0 {
				return fmt.Errorf("the backup has corrupt or missing files: %d", len(v.Problems))
			}
			switch age := v.Age.Round(time.Millisecond); {
			case ageMax > 0 && age > ageMax:
				return fmt.Errorf(`the backup ended %v ago, which exceeds --max-age=%v; check "quartet backup run"`, age, ageMax)
			case ageMax > 0 && -age > ageMax:
				return fmt.Errorf("the backup ends %v in the future, so --max-age cannot be checked; check the clocks", -age)
			case v.Undecrypted:
				fmt.Fprintln(cmd.OutOrStdout(), "encrypted files were checked by their checksums; --identity-file also decrypts them")
			}
			plan, err := backup.NewPlan(ctx, target, backup.Point{})
			if err == nil {
				plan.Identities = identities
				err = restore.Backup{Options: restore.DefaultOptions()}.Check(ctx, plan, tempDir)
			}
			if err != nil {
				return fmt.Errorf("the files are intact, but a restore of the newest revision would fail: %w", withBackupRemedy(err))
			}
			fmt.Fprintf(cmd.OutOrStdout(), "the backup is intact: chains %d, bases %d, change files %d, revisions %d, size %s\n",
				v.Chains, v.Bases, v.Files, v.Revisions, humanize.IBytes(uint64(v.Bytes)))
			return nil
		},
	}
	addBackupFrom(cmd, &from)
	cmd.Flags().StringVar(&identityFile, "identity-file", "", identityFileUsage)
	cmd.Flags().StringVar(&tempDir, "temp-dir", "", "directory for a trial restore, with room for an unencrypted base and store; the default is no trial")
	cmd.Flags().DurationVar(&ageMax, "max-age", 0, "fail if the newest restorable time is older than this; 0 disables the check")
	return cmd
}
