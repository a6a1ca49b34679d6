package main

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

	"github.com/quartet-kv/quartet/deploy/bar"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/clock"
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
	cmd := t.command("replace NAME|ID", "Put a new member in the place of one whose disks are lost or suspect", 1, func(cmd *cobra.Command, args []string) error {
		r.old, r.out, r.bar = args[0], cmd.OutOrStdout(), bar.New(cmd.ErrOrStderr())
		return r.run(cmd.Context())
	})
	cmd.Long = `Adds a new member, says how to start it, waits until it has everything and votes, and
then removes the old one: at no moment are fewer voters there than before. It may have
the old one's address; then the old one must be stopped, and the leader is asked whether
it is. If it has the old one's name too, give the old one's ID: nothing else tells the
two apart. Whenever this is ended, the same command goes on from there, or says that
all is done.`
	cmd.Flags().StringVar(&r.name, "with", "", "name of the new member")
	cmd.Flags().StringSliceVar(&r.urls, "peer-urls", nil, "where the other members will reach it")
	cmd.Flags().DurationVar(&r.wait, "wait", r.wait, "how long to wait for the new member")
	return cmd
}

// replacement of one member by another. What was done before is found in the list of
// members, and nowhere else.
type replacement struct {
	tool *memberTool
	out  io.Writer
	bar  *bar.Bar
	old  string // name, or ID in hex, of the one that leaves
	name string // of the one that comes
	urls []string
	wait time.Duration
}

func (r *replacement) run(ctx context.Context) error {
	if r.name == "" || len(r.urls) == 0 {
		return errors.New("--with and --peer-urls: name the new member and where it will be")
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
		return fmt.Errorf("there is no member %s", r.old)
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
		return fmt.Errorf("--peer-urls=%s: member %s is there; name where %s will be", strings.Join(r.urls, ","), comes.Name, r.name)
	}
	if comes == nil {
		err = r.tool.add(ctx, r.out, r.name, r.urls, false, false)
	} else if comes.Name == "" {
		fmt.Fprintf(r.out, "member %x is added already; start it with a new data directory and\n  %s\n", comes.ID, startFlags(r.name, comes, members))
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
	fmt.Fprintf(r.out, "member %x has taken the place of %s\n", comes.ID, r.old)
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

// ambiguous answers a command that fits the member it would leave behind as well as the
// one it is to replace. It changes nothing: this may be the same command once more.
func (r *replacement) ambiguous(ctx context.Context, m *pb.Member) error {
	byID := fmt.Sprintf("quartet member replace %x --with %s --peer-urls %s", m.ID, r.name, strings.Join(r.urls, ","))
	if row, err := r.status(ctx, m.ID); err == nil && row.Commit > 0 { // its consensusd answers
		fmt.Fprintf(r.out, "nothing to do: %s runs as member %x; to replace that one, stop it and run\n  %s\n", m.Name, m.ID, byID)
		return nil
	}
	return fmt.Errorf("%s is down, and may be the old member or already the new one: they have one name and address. If its data is lost, name it by its ID:\n  %s", m.Name, byID)
}

// waitStopped returns nil once a member that is to give up its address has stopped. The
// leader knows: from here it may only be out of reach. One that runs is not replaced.
func (r *replacement) waitStopped(ctx context.Context, m *pb.Member) error {
	fmt.Fprintf(r.out, "asking the leader whether member %x has stopped\n", m.ID)
	defer r.bar.Clear()
	for begun, heard := time.Now(), time.Now(); time.Since(heard) < silentMin; {
		r.bar.Report("listening for it", time.Since(heard).Milliseconds(), silentMin.Milliseconds())
		row, err := r.status(ctx, m.ID)
		switch {
		case err != nil || row.Waits == "":
			heard = time.Now()
		case row.Role != "follower":
			return fmt.Errorf("member %x does not vote: remove it, and add another one", m.ID)
		}
		if heard.Sub(begun) > silentWithin {
			return errors.Join(err, fmt.Errorf("member %x has not stopped: stop it first, or give the new one another address", m.ID))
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
	if !slices.ContainsFunc(now.Members, func(m *gatewaypb.Member) bool { return m.Role == "leader" && m.Commit > 0 }) {
		return nil, errors.New("no leader answers")
	}
	i := slices.IndexFunc(now.Members, func(m *gatewaypb.Member) bool { return m.Id == fmt.Sprintf("%x", id) })
	if i < 0 {
		return nil, fmt.Errorf("member %x is not listed", id)
	}
	return now.Members[i], nil
}

// setAside takes its address from a member that has stopped: it can have one member.
func (r *replacement) setAside(ctx context.Context, m *pb.Member) error {
	if _, err := r.tool.client.MemberUpdate(ctx, m.ID, []string{fmt.Sprintf("http://%x%s:1", m.ID, asideDomain)}); err != nil {
		return fmt.Errorf("take the address from the old member: %w", err)
	}
	return nil
}

// waitVotes returns the new member once it votes, and says meanwhile what it waits for.
func (r *replacement) waitVotes(ctx context.Context) (*pb.Member, error) {
	fmt.Fprintln(r.out, "waiting until it votes")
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
			return nil, errors.Join(err, errors.New("the new member does not vote yet, and the old one is still there: start the new one, and run this again"))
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
