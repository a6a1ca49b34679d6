package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/metadata"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// probeMax bounds the look at an address.
const probeMax = 2 * time.Second

// memberTools returns the subcommands of "quartet member", which list or change the membership.
func memberTools() []*cobra.Command {
	t := &memberTool{}
	var learner bool
	promote := true
	var urls []string
	add := t.command("add NAME", "Add a member to the cluster and print the flags to start it with", 1, func(cmd *cobra.Command, args []string) error {
		return t.add(cmd.Context(), cmd.OutOrStdout(), cmd.ErrOrStderr(), args[0], urls, learner, promote)
	})
	add.Flags().StringSliceVar(&urls, "peer-urls", nil, "comma-separated peer URLs of the new member (required)")
	_ = add.MarkFlagRequired("peer-urls") // it was just added
	add.Flags().BoolVar(&learner, "learner", false, "add the member as a learner, which does not vote and does not count towards the quorum")
	add.Flags().BoolVar(&promote, "auto-promote", promote, "with --learner, promote the learner automatically when it has caught up")
	settings.Address.Mark(add.Flags(), "peer-urls")
	settings.Needs.Set(add.Flags(), "auto-promote", "learner")
	list := t.command("list", "List the members of the cluster", 0, func(cmd *cobra.Command, _ []string) error { return t.list(cmd) })
	promotion := t.command("promote NAME|ID", "Promote a learner to a voter", 1, func(cmd *cobra.Command, args []string) error {
		return t.each(cmd, args[0], func(ctx context.Context, id uint64) error { _, err := t.client.MemberPromote(ctx, id); return err })
	})
	return []*cobra.Command{add, acceptEndpoints(list), promotion, t.removeCommand(), t.replaceCommand(), retainCommand(), okToStopCommand(), restartOrderCommand(), recoverCommand()}
}

// memberTool asks a cluster by its endpoints.
type memberTool struct {
	client *clientv3.Client
}

func (t *memberTool) command(use, short string, args int, run func(*cobra.Command, []string) error) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short, Args: cobra.ExactArgs(args), SilenceUsage: true, SilenceErrors: true}
	flags := addClientFlags(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if t.client, err = flags.connect(); err != nil {
			return err
		}
		return errors.Join(run(cmd, args), t.client.Close())
	}
	return cmd
}

func (t *memberTool) removeCommand() *cobra.Command {
	return t.command("remove NAME|ID", "Remove a member from the cluster permanently", 1, func(cmd *cobra.Command, args []string) error {
		return t.each(cmd, args[0], func(ctx context.Context, id uint64) error { _, err := t.client.MemberRemove(ctx, id); return err })
	})
}

func (t *memberTool) members(ctx context.Context) ([]*pb.Member, error) {
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	resp, err := t.client.MemberList(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the members at %s: %w", strings.Join(t.client.Endpoints(), ","), err)
	}
	return resp.Members, nil
}

var errNotListed = errors.New("not found")

// find returns the member with a name or a hexadecimal ID. Its error wraps errNotListed.
func find(members []*pb.Member, wanted string) (*pb.Member, error) {
	id, hexErr := strconv.ParseUint(wanted, 16, 64)
	for _, m := range members {
		if m.Name == wanted || hexErr == nil && m.ID == id {
			return m, nil
		}
	}
	return nil, fmt.Errorf("member %s %w; `quartet member list` shows the names and IDs", wanted, errNotListed)
}

func (t *memberTool) each(cmd *cobra.Command, wanted string, do func(context.Context, uint64) error) error {
	members, err := t.members(cmd.Context())
	if err != nil {
		return err
	}
	m, err := find(members, wanted)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), askMax)
	defer cancel()
	if err := do(ctx, m.ID); err != nil {
		return err
	}
	fmt.Fprintf(cmd.OutOrStdout(), "%s: member %x\n", cmd.Name(), m.ID)
	return nil
}

func (t *memberTool) list(cmd *cobra.Command) error {
	members, err := t.members(cmd.Context())
	if err != nil {
		return err
	}
	w := tabwriter.NewWriter(cmd.OutOrStdout(), 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "ID\tNAME\tROLE\tPEERS\tCLIENTS")
	for _, m := range members {
		urls := keytext.HidePasswords(strings.Join(m.PeerURLs, ",") + "\t" + strings.Join(m.ClientURLs, ","))
		fmt.Fprintf(w, "%x\t%s\t%s\t%s\n", m.ID, m.Name, listedRole(m), urls)
	}
	return w.Flush()
}

// listedRole returns the role that the member list shows for m.
func listedRole(m *pb.Member) string {
	switch {
	case m.IsLearner:
		return "learner"
	case m.Name == "":
		return "unstarted"
	default:
		return "voter"
	}
}

// checkJoinable refuses a cluster whose members share one process. Their peer URLs name no network address.
func (t *memberTool) checkJoinable(ctx context.Context) error {
	resp, err := t.client.MemberList(ctx, clientv3.WithSerializable()) // without a quorum, MemberAdd reports the cause
	if err != nil {
		return err
	}
	for _, m := range resp.Members {
		if len(m.PeerURLs) > 0 && strings.HasPrefix(m.PeerURLs[0], "inproc://") {
			return errors.New("no member can join this cluster, because its members run in one process and have no peer ports; " +
				`run "quartet up --members N" with a new --data-dir, or use the Compose cluster: see "Grow to five members" in docs/compose.md`)
		}
	}
	return nil
}

// add adds a member if the cluster can be joined. It then probes the member's peer URLs, and prints the flags to start it with.
func (t *memberTool) add(ctx context.Context, out, hints io.Writer, name string, urls []string, learner, promote bool) error {
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	if err := t.checkJoinable(ctx); err != nil {
		return err
	}
	add := t.client.MemberAdd
	if learner {
		add = t.client.MemberAddAsLearner
		if promote {
			ctx = metadata.AppendToOutgoingContext(ctx, gatewayd.AutoPromote, "true")
		}
	}
	resp, err := add(ctx, urls)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "added member %x to cluster %x\n", resp.Member.ID, resp.Header.ClusterId)
	for _, u := range urls {
		fmt.Fprintf(out, "  %s: %s\n", u, probe(ctx, u))
	}
	printStartFlags(out, hints, "", name, resp.Member, resp.Members)
	return nil
}

// probe is what is found at a peer URL. A new member is started after it is added,
// so that nothing is there as a rule.
func probe(ctx context.Context, peerURL string) string {
	u, err := url.Parse(peerURL)
	if err != nil {
		return err.Error()
	}
	ctx, cancel := context.WithTimeout(ctx, probeMax)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", u.Host)
	if err != nil {
		return fmt.Sprintf("not reachable yet (%v)", err)
	}
	conn.Close()
	return "a process already listens at this address; check that it is the new member"
}

// printStartFlags prints how to start the added member self. The member list does not show the deployment mode, so it prints
// the flags for both. Scripts read those of "quartet member" from the end of out, so consensusd's go to hints, and come first.
func printStartFlags(out, hints io.Writer, prefix, name string, self *pb.Member, members []*pb.Member) {
	var initial, separate []string
	for _, m := range members {
		peers := strings.Join(m.PeerURLs, ",peer=")
		if m.ID == self.ID {
			m.Name = name
			peers += ",store=$STORE,lease=$LEASE" // consensusd refuses the empty value of an unset variable
		} else if m.Name == "" || m.Name == name || strings.Contains(peers, asideDomain) {
			continue // it has not started, or is being replaced
		}
		separate = append(separate, "--member name="+m.Name+",peer="+peers)
		for _, u := range m.PeerURLs {
			initial = append(initial, m.Name+"="+u)
		}
	}
	fmt.Fprintf(hints, "with separate daemons, set STORE and LEASE to the host:port of its stored and leased, and give its consensusd:\n"+
		"  --join --name=%s %s\nthe flags on standard output are for \"quartet member\"\n", name, strings.Join(separate, " "))
	fmt.Fprintf(out, "%sstart it with an empty data directory and these flags:\n", prefix)
	fmt.Fprintf(out, "  --name %s --initial-advertise-peer-urls %s --initial-cluster-state existing --initial-cluster %s\n",
		name, strings.Join(self.PeerURLs, ","), strings.Join(initial, ","))
}

// recoverCommand makes a cluster of what one member has.
func recoverCommand() *cobra.Command {
	dir, store, force := "", "", false
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Create a single-member cluster from a stopped member after a permanent loss of quorum",
		Long: `Turns a stopped member into a single-member cluster. Use it when a majority of the members is
permanently lost. Choose the member whose Raft log has the highest last term, and among those the
highest last index; "quartet log inspect" shows both.
The command refuses a member whose log or store is incomplete. With separate daemons, set --store-dir.

WARNING: acknowledged writes that this member had not received are lost. If the other members are only
cut off, two clusters then accept writes. First run "quartet status" with the endpoints of all members,
and check on each machine that its member is stopped.

Afterwards, start the member with its usual flags and add new members. The recovered cluster rejects
the old members. Stop any old member that is still running, because gateways move to the recovered
cluster only when no old member is reachable.`,
		Args: cobra.NoArgs, SilenceUsage: true, SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !force {
				return errors.New("--force-new-cluster is required, to confirm that acknowledged writes may be lost and that the other members will not return")
			}
			store, err := findStore(dir, store)
			if err != nil {
				return err
			}
			r, err := allinone.ForceNewCluster(consensusDir(dir), store, daemon.NewLog("warn"))
			if err != nil {
				return err
			}
			fmt.Fprintf(cmd.OutOrStdout(), "member %x is now the only member of cluster %x, epoch %d, with all entries up to index %d; removed members: %x\n",
				r.Member, r.Cluster, r.Epoch, r.Last, r.Removed)
			return nil
		},
	}
	addConsensusDir(cmd, &dir)
	addStoreDir(cmd, &store)
	cmd.Flags().BoolVar(&force, "force-new-cluster", false, "confirm that acknowledged writes may be lost and that the other members will not return (required)")
	return cmd
}
