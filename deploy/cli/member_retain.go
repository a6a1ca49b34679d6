package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/spf13/cobra"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

const (
	// retainPause is the pause between two steps.
	retainPause = 500 * time.Millisecond
	// retainMetricsBytesMax limits the metrics of one endpoint.
	retainMetricsBytesMax = 16 << 20
)

func retainCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "retain NAME|ID...",
		Short: "Remove every member that is not named",
		Long: `Removes every member that is not named, one at a time. A member is removed only while every name
belongs to a healthy voter that has caught up, so a misspelled name removes nothing. The leader is
removed last, after a named member has taken the leadership.

If there is nothing to remove, the command succeeds at once, and with names even without a quorum.
Otherwise it retries until --timeout. It can be repeated.
--endpoints must include a member that stays, or a gateway.`,
		Args: cobra.MinimumNArgs(1), SilenceUsage: true, SilenceErrors: true,
	}
	flags := addClientFlags(cmd.Flags())
	timeout := cmd.Flags().Duration("timeout", 4*time.Minute, "maximum time for all removals")
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		config, err := flags.config()
		switch {
		case err != nil:
			return err
		case *timeout <= 0:
			return fmt.Errorf("--timeout=%v: must be positive", *timeout)
		case slices.Contains(names, ""):
			return errors.New("a member name is empty")
		}
		for _, name := range names {
			if strings.ContainsAny(name, ", \t\r\n") { // a list matches no member, so its members would be removed
				return fmt.Errorf("%q has a comma or white space; give each member's name or ID as a separate argument", name)
			}
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), *timeout)
		defer cancel()
		config.Context = ctx
		return (&retainer{config: config, names: names, out: cmd.OutOrStdout()}).run(ctx)
	}
	return cmd
}

// retainer removes all members except those whose name or ID is in names.
type retainer struct {
	config clientv3.Config
	names  []string
	out    io.Writer
}

func (r *retainer) run(ctx context.Context) error {
	for reason := ""; ; {
		done, err := r.step(ctx)
		switch {
		case done:
			fmt.Fprintln(r.out, "the cluster has no members other than the named ones")
			return nil
		case errors.Is(err, rpctypes.ErrAuthFailed), errors.Is(err, rpctypes.ErrUserEmpty), errors.Is(err, rpctypes.ErrPermissionDenied), errors.Is(err, errNoVerdict):
			return err
		case err == nil:
			reason = ""
		case err.Error() != reason && (ctx.Err() == nil || reason == ""):
			reason = err.Error()
			fmt.Fprintln(r.out, "waiting:", reason)
		}
		if err := clock.Sleep(ctx, retainPause); err != nil {
			return fmt.Errorf("not finished within --timeout: %s", cmp.Or(reason, err.Error()))
		}
	}
}

// step removes at most one member. It uses a new connection, because the last one may lead to a removed member.
func (r *retainer) step(ctx context.Context) (done bool, err error) {
	if r.doneByMetrics(ctx) {
		return true, nil
	}
	client, err := clientv3.New(r.config)
	if err != nil {
		return false, fmt.Errorf("connect to the cluster: %w", withRemedy(err))
	}
	defer client.Close()
	cluster, err := askStatus(ctx, client)
	if err != nil {
		return false, err
	}
	m, err := nextRemoval(cluster, r.names)
	if m == nil {
		return err == nil, err
	}
	id, err := strconv.ParseUint(m.Id, 16, 64)
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	if _, err := client.MemberRemove(ctx, id); err != nil {
		return false, fmt.Errorf("remove the member %q: %w", m.Name, err)
	}
	fmt.Fprintf(r.out, "removed the member %q (%x)\n", m.Name, id)
	return false, nil
}

// doneByMetrics reports whether some endpoint lists members in its metrics, and no endpoint lists a member to remove.
// The status is not enough, because a login with a password needs a quorum.
func (r *retainer) doneByMetrics(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, probeMax)
	defer cancel()
	lists := make([][]string, len(r.config.Endpoints))
	var asking sync.WaitGroup
	for i, endpoint := range r.config.Endpoints {
		asking.Go(func() { lists[i] = r.membersAt(ctx, endpoint) })
	}
	asking.Wait()
	members := slices.Concat(lists...)
	return len(members) > 0 && !slices.ContainsFunc(members, func(name string) bool { return !slices.Contains(r.names, name) })
}

// membersAt returns the member names in the metrics of an endpoint, or nil if the metrics are unavailable.
func (r *retainer) membersAt(ctx context.Context, endpoint string) (names []string) {
	resp, err := getFromEndpoint(ctx, endpoint, "/metrics", r.config.TLS)
	if err != nil {
		return nil
	}
	defer resp.Body.Close()
	parser, body := expfmt.NewTextParser(model.UTF8Validation), &io.LimitedReader{R: resp.Body, N: retainMetricsBytesMax}
	families, err := parser.TextToMetricFamilies(body)
	if err != nil || body.N == 0 {
		return nil
	}
	for _, series := range families[gatewayd.MemberMetric].GetMetric() {
		for _, label := range series.Label {
			if label.GetName() == "member_name" {
				names = append(names, label.GetValue())
			}
		}
	}
	return names
}

// nextRemoval returns the member to remove now, or nil if all members are named. An error is a reason to wait.
// A name without a member is such a reason, because it may be the misspelled name of a member that must stay.
//
// Unhealthy members go first, because the quorum may need the healthy ones. The leader goes last: it transfers
// the leadership before its removal, and only named members are left to take it.
func nextRemoval(c *gatewaypb.Cluster, names []string) (*gatewaypb.Member, error) {
	var unhealthy, follower, leader *gatewaypb.Member
	var wait error
	for _, m := range c.Members {
		problem := diagnosis.MemberProblem(c, m)
		if problem == "" && !diagnosis.IsVoter(m) {
			problem = "has not been promoted"
		}
		switch {
		case slices.Contains(names, m.Name), slices.Contains(names, m.Id):
			if problem != "" {
				wait = fmt.Errorf("the member %q is not a healthy voter: it %s", m.Name, problem)
			}
		case m.Role == diagnosis.RoleLeader:
			leader = m
		case problem != "":
			unhealthy = m
		default:
			follower = m
		}
	}
	next := cmp.Or(unhealthy, follower, leader)
	if next == nil {
		return nil, nil
	}
	for _, name := range names {
		if !slices.ContainsFunc(c.Members, func(m *gatewaypb.Member) bool { return m.Name == name || m.Id == name }) {
			return nil, fmt.Errorf("%q is not a member; correct the name or omit it (`quartet member list` shows the names)", name)
		}
	}
	if wait != nil {
		return nil, wait
	}
	return next, nil
}
