package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

// statusEvery is between looks of `quartet status --watch`.
const statusEvery = 2 * time.Second

// clearScreen moves to the top of a terminal and clears what is below.
const clearScreen = "\x1b[H\x1b[J"

// errNoVerdict refuses an overview that lacks facts on which the verdict and the rule for stopping members rely.
var errNoVerdict = errors.New("the gateway runs release 0.8.0 or older, and sends no verdict; " +
	"use the quartet program of that release, or upgrade the cluster as docs/reference/upgrades.md describes")

// statusCommand prints the overview of a cluster: once, repeatedly, or when the cluster is healthy.
func statusCommand() *cobra.Command {
	var flags *clientFlags
	var wait time.Duration
	format, watch := "table", false
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the members, leader, lag, storage, gateways and alarms of a cluster",
		Long: `Asks every given endpoint, and reports from one that has a quorum. It names the endpoints that are
cut off, fail or serve a different history, so give it the endpoints of all members. The STATE column
shows a member's problem, or what a joining member is waiting for. If auth is enabled, the command
requires the root role.

The first line is the verdict: Healthy, Degraded or Failing. Only with --wait does the exit status
depend on the verdict.`,
		SilenceUsage: true, SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if format != "table" && format != "json" {
				return fmt.Errorf("--write-out=%s: use table or json", format)
			}
			waits := cmd.Flags().Changed("wait")
			if wait < 0 {
				return fmt.Errorf("--wait=%v: use a duration of 0 or more, such as 2m", wait)
			}
			if waits && watch {
				return errors.New("--wait and --watch exclude each other: --wait ends when the cluster is healthy, and --watch never ends")
			}
			endpoints, err := newSurvey(flags)
			if err != nil {
				return err
			}
			defer endpoints.close()
			if waits {
				last, err := awaitHealth(cmd.Context(), wait, endpoints.ask)
				if last == nil {
					return err
				}
				return errors.Join(writeStatus(cmd.OutOrStdout(), last, format), err)
			}
			for {
				now, err := endpoints.ask(cmd.Context())
				switch {
				case err != nil && (!watch || !slices.ContainsFunc(endpoints, (*surveyed).connected)):
					return err
				case watch && format == "table":
					fmt.Fprint(cmd.OutOrStdout(), clearScreen)
				}
				if err != nil {
					fmt.Fprintln(cmd.OutOrStdout(), wrap(err.Error()))
				} else if err := writeStatus(cmd.OutOrStdout(), now, format); err != nil || !watch {
					return err
				}
				select {
				case <-time.After(statusEvery):
				case <-cmd.Context().Done():
					return nil
				}
			}
		},
	}
	flags = addClientFlags(cmd.Flags())
	addFormatFlag(cmd, &format)
	cmd.Flags().BoolVar(&watch, "watch", false, "refresh the output every "+statusEvery.String()+" until interrupted")
	cmd.Flags().DurationVar(&wait, "wait", 0, "wait up to this long for the verdict Healthy, print the last status, and fail with any other verdict; 0 checks once")
	return acceptEndpoints(cmd)
}

// askStatus returns the overview of the cluster, which always has a verdict. A gateway that has never reached a store cannot
// authenticate the caller, and refuses the overview. The error then includes the problems that the member reports to anybody.
func askStatus(ctx context.Context, client *clientv3.Client) (*gatewaypb.Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	problems := make(chan []string, 1)
	go func() {
		member, _ := etcdserverpb.NewMaintenanceClient(client.ActiveConnection()).Status(ctx, &etcdserverpb.StatusRequest{})
		problems <- member.GetErrors()
	}()
	now, err := gatewaypb.NewOverviewClient(client.ActiveConnection()).Get(ctx, &gatewaypb.GetRequest{})
	if err == nil && now.Verdict == nil {
		err = errNoVerdict
	}
	if err == nil {
		return now, nil
	}
	err = fmt.Errorf("get the cluster status from %s: %w", strings.Join(client.Endpoints(), ","), withRemedy(err))
	if reported := <-problems; len(reported) > 0 {
		err = fmt.Errorf("%w\nthe member reports: %s", err, strings.Join(reported, "; "))
	}
	return nil, err
}

// writeStatus prints the overview as JSON, or as text that fits screenWidth: the verdict, the findings, and the tables.
// Released scripts read the rows of the members and the stores, and count the lines that have a gateway's URL.
func writeStatus(to io.Writer, c *gatewaypb.Cluster, format string) error {
	if format == "json" {
		encoded, err := protojson.MarshalOptions{EmitUnpopulated: true, UseProtoNames: true}.Marshal(c)
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(to, "%s\n", encoded)
		return err
	}
	leases := english.Plural(int(c.Leases), "lease", "")
	if !slices.ContainsFunc(c.Members, (*gatewaypb.Member).GetLessor) {
		leases = "leases unknown (no primary lessor)"
	}
	members := []string{"MEMBER\tRELEASE\tROLE\tCOMMIT\tBEHIND\tSTATE"}
	stores := []string{"STORE\tENGINE\tLIVE\tHISTORY\tDISK\tSCRUBBED\tREBUILDS"}
	gateways := []string{"GATEWAY\tBOUND\tREQ/S\tWATCH\tHITS\tCPU\tCLIENTS"}
	byName := func(a, b *gatewaypb.Member) int { return cmp.Compare(a.Name, b.Name) }
	for _, m := range slices.SortedStableFunc(slices.Values(c.Members), byName) {
		members = append(members, memberRow(c, m))
		stores = append(stores, storeRow(m))
	}
	sections := convertEach(append([]string{verdictLine(c)}, notices(c)...), wrap)
	sections = append(sections,
		wrap(fmt.Sprintf("cluster %s, term %d\nrevision %d (compacted at %d), %s, %s",
			c.Id, c.Term, c.Revision, c.CompactRevision, english.Plural(int(c.Keys), "key", ""), leases)),
		fitTable(members), fitTable(stores), fitTable(append(gateways, convertEach(c.Gateways, gatewayRow)...)),
	)
	_, err := fmt.Fprintln(to, strings.Join(sections, "\n\n"))
	return err
}

func verdictLine(c *gatewaypb.Cluster) string { return c.Verdict.State + ": " + c.Verdict.Summary }

// notices returns the findings and the repairs, which follow the verdict.
func notices(c *gatewaypb.Cluster) (all []string) {
	for _, f := range c.Findings {
		text := diagnosis.Line(f)
		if f.Remedy != "" && f.Remedy != c.Advice {
			text += "\n" + cellGap + "Remedy: " + f.Remedy
		}
		all = append(all, text)
	}
	for _, m := range c.Members {
		for _, r := range m.Repairs {
			all = append(all, "REPAIR "+cmp.Or(m.Name, m.Id)+" "+r)
		}
	}
	if c.Advice != "" {
		all = append(all, c.Advice)
	}
	return all
}

// memberRow returns a member's cells. A dash stands for a figure of a daemon that has not responded.
func memberRow(c *gatewaypb.Cluster, m *gatewaypb.Member) string {
	state := diagnosis.StateOf(c, m)
	raft := fmt.Sprintf("%s\t%d", m.Role, m.Commit)
	if state.Down {
		raft = "down\t-"
	}
	behind := "-"
	if m.Engine != "" {
		behind = fmt.Sprint(m.Behind)
	}
	return strings.Join([]string{cmp.Or(m.Name, m.Id), cmp.Or(m.Release, "-"), raft, behind, state.Text}, "\t")
}

// storeRow returns the cells of a member's store, which are dashes if the store has not responded.
func storeRow(m *gatewaypb.Member) string {
	if m.Engine == "" {
		return cmp.Or(m.Name, m.Id) + "\t-\t-\t-\t-\t-\t-"
	}
	return fmt.Sprintf("%s\t%s\t%s\t%s\t%s\t%s\t%d", cmp.Or(m.Name, m.Id), m.Engine,
		size(m.LiveBytes), size(m.DataBytes-min(m.DataBytes, m.LiveBytes)), size(m.DiskBytes), scrubbed(m), m.IndexRebuilds)
}

// gatewayRow returns a gateway's cells. A dash stands for a load or a CPU that the gateway has not reported, and for the
// hit rate of a cache without recent reads. Each client URL is a cell of the last column, and so gets its own line.
func gatewayRow(g *gatewaypb.Gateway) string {
	requests := "-"
	if g.Load != nil {
		requests = formatRate(g.Load.Requests)
	}
	cache := g.Load.GetCache()
	hits := percent(cache.GetHits(), cache.GetHits()+cache.GetMisses())
	utilization := "-"
	if g.Cpu != nil {
		utilization = fmt.Sprintf("%.0f%%", 100*g.Cpu.Utilization)
	}
	return fmt.Sprintf("%s\t%s\t%s\t%d\t%s\t%s\t%s", g.Name, g.Member, requests, g.Watchers, hits, utilization, strings.Join(g.ClientUrls, "\t"))
}

// percent rounds down, so that 100% means all.
func percent(part, whole float64) string {
	if whole <= 0 {
		return "-"
	}
	return fmt.Sprintf("%d%%", int(part/whole*100))
}

// scrubbed returns the age of the last complete scrub as one word, so that scripts can split the columns.
func scrubbed(m *gatewaypb.Member) string {
	switch {
	case m.Scrubbing:
		return "running"
	case m.Scrubbed == 0:
		return "-"
	default:
		return max(0, time.Since(time.Unix(m.Scrubbed, 0))).Truncate(time.Second).String()
	}
}

func size(bytes int64) string { return humanize.Bytes(uint64(max(bytes, 0))) }
