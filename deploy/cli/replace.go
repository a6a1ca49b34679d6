package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/internal/bar"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

const (
	// replacePause is between looks at how far a new member is.
	replacePause = 500 * time.Millisecond
	// silentMin is for how long the leader must not have heard a member before its
	// address is given to another one: a restart takes less. silentWithin is how long to
	// wait for that.
	silentMin    = 5 * time.Second
	silentWithin = 10 * time.Second
	// asideDomain is where nothing can be.
	asideDomain = ".replaced.invalid"
)

func (t *memberTool) replaceCommand() *cobra.Command {
	r := &replacement{tool: t, wait: 30 * time.Minute}
	cmd := t.command("replace NAME|ID", "Replace a member, for example after its disk has failed", 1, func(cmd *cobra.Command, args []string) error {
		r.old = args[0]
		r.out = cmd.OutOrStdout()
		r.hints = cmd.ErrOrStderr()
		r.bar = bar.New(r.hints)
		return r.run(cmd.Context())
	})
	cmd.Long = `Adds a new member, prints the flags to start it with, waits until it has caught up and is a voter,
and then removes the old member. The number of voters never falls below its initial value.

The new member may reuse the old member's peer URLs. The old member must then be stopped, and the
command confirms this with the leader. If the new member also reuses the name, identify the old
member by its ID.

If the command is interrupted, run it again. It resumes, or reports that the replacement is complete.`
	cmd.Flags().StringVar(&r.name, "with", "", "name of the new member (required)")
	cmd.Flags().StringSliceVar(&r.urls, "peer-urls", nil, "comma-separated peer URLs of the new member (required)")
	settings.Address.Mark(cmd.Flags(), "peer-urls")
	cmd.Flags().DurationVar(&r.wait, "wait", r.wait, "maximum time to wait for the new member to become a voter")
	return cmd
}

// replacement replaces one member with another. It derives its progress from the member list, so it can resume.
type replacement struct {
	tool  *memberTool
	out   io.Writer
	hints io.Writer
	bar   *bar.Bar
	old   string // name, or ID in hex, of the old member
	name  string // of the new member
	urls  []string
	wait  time.Duration
}

func (r *replacement) run(ctx context.Context) error {
	if r.name == "" || len(r.urls) == 0 {
		return errors.New("--with and --peer-urls are required: specify the name and the peer URLs of the new member")
	}
	ctx, cancel := context.WithTimeout(ctx, r.wait)
	defer cancel()
	members, err := r.tool.members(ctx)
	if err != nil {
		return err
	}
	leaves, comes := r.leaving(members), r.coming(members)
	switch {
	case leaves == nil && comes == nil:
		return fmt.Errorf("member %s not found; `quartet member list` shows the names and IDs", r.old)
	case leaves != nil && comes != nil && leaves.ID == comes.ID:
		if r.old == r.name {
			return r.ambiguous(ctx, leaves)
		}
		if err := r.waitStopped(ctx, leaves); err != nil {
			return err
		}
		if err := r.setAside(ctx, leaves); err != nil {
			return err
		}
		comes = nil
	case comes != nil && comes.Name != "" && comes.Name != r.name:
		return fmt.Errorf("--peer-urls=%s: member %s already uses this address; specify the peer URLs of %s", strings.Join(r.urls, ","), comes.Name, r.name)
	}
	if comes == nil {
		err = r.tool.add(ctx, r.out, r.hints, r.name, r.urls, false, false)
	} else if comes.Name == "" {
		printStartFlags(r.out, r.hints, fmt.Sprintf("member %x has already been added; ", comes.ID), r.name, comes, members)
	}
	if err != nil {
		return err
	}
	if comes, err = r.waitVotes(ctx); err != nil {
		return err
	}
	if leaves != nil {
		if _, err := r.tool.client.MemberRemove(ctx, leaves.ID); err != nil {
			return fmt.Errorf("remove the old member: %w", err)
		}
	}
	fmt.Fprintf(r.out, "member %x has replaced %s\n", comes.ID, r.old)
	return nil
}

// leaving is the old member, nil if it is gone. The new one may have its name: the old
// one is the one that is elsewhere, if there is such a one.
func (r *replacement) leaving(members []*pb.Member) *pb.Member {
	elsewhere := slices.DeleteFunc(slices.Clone(members), r.isAt)
	for _, some := range [][]*pb.Member{elsewhere, members} {
		if m, err := find(some, r.old); err == nil {
			return m
		}
	}
	return nil
}

// coming is the member at the new one's address, if there is one.
func (r *replacement) coming(members []*pb.Member) *pb.Member {
	if i := slices.IndexFunc(members, r.isAt); i >= 0 {
		return members[i]
	}
	return nil
}

func (r *replacement) isAt(m *pb.Member) bool {
	return slices.ContainsFunc(m.PeerURLs, func(u string) bool { return slices.Contains(r.urls, u) })
}

// ambiguous handles a command that fits both the old and the new member. It changes nothing, because the command may
// be a repetition.
func (r *replacement) ambiguous(ctx context.Context, m *pb.Member) error {
	byID := fmt.Sprintf("quartet member replace %x --with %s --peer-urls %s", m.ID, r.name, strings.Join(r.urls, ","))
	row, err := r.status(ctx, m.ID)
	if err != nil {
		return fmt.Errorf("check whether %s is running: %w", m.Name, err)
	}
	if row.Commit > 0 { // its consensusd responds
		fmt.Fprintf(r.out, "nothing to do: %s is running as member %x; to replace that member, stop it and run\n  %s\n", m.Name, m.ID, byID)
		return nil
	}
	return fmt.Errorf("%s is down and could be the old member or the new member, because both have the same name and address; if its data is lost, identify it by its ID:\n  %s", m.Name, byID)
}

// waitStopped returns nil once a member that is to give up its address has stopped. The
// leader knows: from here it may only be out of reach. One that runs is not replaced.
func (r *replacement) waitStopped(ctx context.Context, m *pb.Member) error {
	fmt.Fprintf(r.out, "checking with the leader that member %x has stopped\n", m.ID)
	defer r.bar.Clear()
	for begun, heard := time.Now(), time.Now(); time.Since(heard) < silentMin; {
		r.bar.Report("confirming that the member has stopped", time.Since(heard).Milliseconds(), silentMin.Milliseconds())
		row, err := r.status(ctx, m.ID)
		switch {
		case err != nil || row.Waits == "":
			heard = time.Now()
		case row.Role != diagnosis.RoleFollower:
			return fmt.Errorf("member %x is not a voter; remove it and add a new member instead", m.ID)
		}
		if heard.Sub(begun) > silentWithin {
			return errors.Join(err, fmt.Errorf("member %x has not stopped; stop it first, or use other --peer-urls for the new member", m.ID))
		}
		if err := clock.Sleep(ctx, replacePause); err != nil {
			return err
		}
	}
	return nil
}

// status is how the cluster, and first its leader, sees a member.
func (r *replacement) status(ctx context.Context, id uint64) (*gatewaypb.Member, error) {
	now, err := askStatus(ctx, r.tool.client)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(now.Members, func(m *gatewaypb.Member) bool { return m.Role == diagnosis.RoleLeader && m.Commit > 0 }) {
		return nil, errors.New("no leader is reachable")
	}
	i := slices.IndexFunc(now.Members, func(m *gatewaypb.Member) bool { return m.Id == fmt.Sprintf("%x", id) })
	if i < 0 {
		return nil, fmt.Errorf("member %x is not in the member list", id)
	}
	return now.Members[i], nil
}

// setAside takes its address from a member that has stopped: it can have one member.
func (r *replacement) setAside(ctx context.Context, m *pb.Member) error {
	if _, err := r.tool.client.MemberUpdate(ctx, m.ID, []string{fmt.Sprintf("http://%x%s:1", m.ID, asideDomain)}); err != nil {
		return fmt.Errorf("release the old member's peer URLs: %w", err)
	}
	return nil
}

// waitVotes returns the new member once it votes, and says meanwhile what it waits for.
func (r *replacement) waitVotes(ctx context.Context) (*pb.Member, error) {
	fmt.Fprintln(r.out, "waiting for the new member to become a voter")
	defer r.bar.Clear()
	for said := ""; ; {
		members, err := r.tool.members(ctx)
		if m := r.coming(members); m != nil {
			if m.Name != "" && !m.IsLearner {
				return m, nil
			}
			if row, err := r.status(ctx, m.ID); err == nil {
				said = r.show(row, said)
			}
		}
		if clock.Sleep(ctx, replacePause) != nil {
			return nil, errors.Join(err, errors.New("the new member is not a voter yet, so the old member was not removed; start the new member and run this command again"))
		}
	}
}

// show says how far the new member is and, unless that was said last, what it waits for.
func (r *replacement) show(m *gatewaypb.Member, said string) string {
	if m.Waits != "" && m.Waits != said {
		said = m.Waits
		r.bar.Clear()
		fmt.Fprintln(r.out, " ", said)
	}
	if m.Applied == 0 {
		r.bar.Report("waiting for its store", 0, 0)
	} else {
		r.bar.Report("catching up", int64(m.Applied), int64(m.Applied+m.Behind))
	}
	return said
}
