package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/deploy/internal/bar"
	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// finding is what one check of the doctor came to.
type finding struct {
	Check  string `json:"check"`
	Wrong  bool   `json:"wrong"`
	Result string `json:"result"`
	// Warning marks a risk that does not fail the check.
	Warning bool `json:"warning,omitempty"`
	// Remedy is what to do about a failure or a warning.
	Remedy string `json:"remedy,omitempty"`
}

func (f finding) or(wrong bool, remedy string) finding {
	if wrong {
		f.Wrong, f.Remedy = true, remedy
	}
	return f
}

// doctorCommand looks for what commonly goes wrong around a cluster.
func doctorCommand() *cobra.Command {
	var flags *clientFlags
	dir, format, heartbeat := ".", "table", 100*time.Millisecond
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check this machine and the cluster for common problems",
		Long: `Checks this machine: the fsync latency and free space of the disk that holds --data-dir, and the
limit on open files. Then checks the cluster: the reachability, latency, clock and version of each
endpoint, the health and placement of the members, the gateways and their settings, NATS, the
certificates and the alarms. Each problem comes with a remedy.

Run it on every machine of the cluster, with the endpoints of all members and gateways. The exit
status is 1 if any check fails.`,
		SilenceUsage: true, SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if format != "table" && format != "json" {
				return fmt.Errorf("--write-out=%s: use table or json", format)
			}
			b := bar.New(cmd.ErrOrStderr())
			b.Report("measuring fsync latency", 0, 0)
			findings := checkMachine(dir, heartbeat)
			b.Report("checking the cluster", 0, 0)
			findings = append(findings, checkCluster(cmd.Context(), flags)...)
			b.Clear()
			if err := writeFindings(cmd.OutOrStdout(), findings, format); err != nil {
				return err
			}
			wrong := 0
			for _, f := range findings {
				if f.Wrong {
					wrong++
				}
			}
			if wrong > 0 {
				return fmt.Errorf("%d of %d checks failed", wrong, len(findings))
			}
			return nil
		},
	}
	flags = addClientFlags(cmd.Flags())
	cmd.Flags().StringVar(&dir, "data-dir", dir, "writable directory on the disk that holds the member's data")
	cmd.Flags().DurationVar(&heartbeat, "heartbeat-interval", heartbeat, "the cluster's heartbeat interval, in milliseconds or with a unit; fsync latency is checked against it")
	settings.Milliseconds.Mark(cmd.Flags(), "heartbeat-interval")
	addFormatFlag(cmd, &format)
	return acceptEndpoints(cmd)
}

// checkCluster checks each endpoint, and then the cluster as the survey of all endpoints describes it.
func checkCluster(ctx context.Context, flags *clientFlags) (all []finding) {
	endpoints, err := newSurvey(flags)
	if err != nil {
		return []finding{{Check: "flags", Wrong: true, Result: err.Error(), Remedy: "correct the flags"}}
	}
	defer endpoints.close()
	all = endpoints.checkFrozen(ctx)
	if all != nil {
		return all
	}
	now, err := endpoints.ask(ctx)
	responds := false
	for _, e := range endpoints {
		if e.reported {
			continue
		}
		found, ok := e.check(ctx)
		all = append(all, found...)
		responds = responds || ok
	}
	if err != nil && responds {
		all = append(all, finding{Check: "members", Wrong: true, Result: err.Error(), Remedy: "resolve any failure above; if auth is enabled, authenticate as a user with the root role"})
	}
	if err != nil {
		return all
	}
	all = append(all, judgeCluster(now)...)
	if now.CertificatesExpire != 0 {
		end := time.Unix(now.CertificatesExpire, 0).UTC()
		all = append(all, finding{Check: "certificates", Result: "valid until " + end.Format(time.RFC3339)}.
			or(time.Now().After(end), "replace the expired certificates that the warnings name, or remove an unused CA from its file"))
	}
	return all
}

func writeFindings(to io.Writer, findings []finding, format string) error {
	for i, f := range findings {
		findings[i].Check = keytext.HidePasswords(f.Check)
		findings[i].Result = keytext.HidePasswords(joinLines(f.Result))
		findings[i].Remedy = keytext.HidePasswords(f.Remedy)
	}
	if format == "json" {
		return json.NewEncoder(to).Encode(findings)
	}
	w := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "\tCHECK\tRESULT\tREMEDY")
	for _, f := range findings {
		mark := "ok"
		if f.Wrong {
			mark = "FAIL"
		} else if f.Warning {
			mark = "WARN"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", mark, f.Check, f.Result, f.Remedy)
	}
	return w.Flush()
}
