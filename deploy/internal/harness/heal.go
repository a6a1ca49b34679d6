package harness

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

const selfHealFlag = "--self-heal"

// daemonCommand applies Options.SelfHeal to the command line of a daemon of a Split cluster.
func (o *Options) daemonCommand(argv []string) []string {
	argv = slices.DeleteFunc(slices.Clone(argv), func(arg string) bool { return arg == selfHealFlag })
	if o.SelfHeal && argv[1] == "consensusd" {
		argv = append(argv, selfHealFlag)
	}
	return argv
}

// MemberDir returns the directory that holds the log and the store of an initial member.
func (c *Cluster) MemberDir(member string) string {
	if c.opts.Kind == Up || c.opts.Kind == Split {
		return filepath.Join(c.dataDir(supervisor), member)
	}
	return c.dataDir(member)
}

// DataProcesses returns the processes that use a member's directory in a Compact or Split cluster.
// The first one has the log, and the last one has the store.
func (c *Cluster) DataProcesses(member string) []string {
	if number := strings.TrimPrefix(member, "m"); c.opts.Kind == Split {
		return []string{"consensusd-" + number, "stored-" + number}
	}
	return []string{member}
}

// Wipe kills the DataProcesses of a member and empties its directory, which may be a mount point.
func (c *Cluster) Wipe(ctx context.Context, member string) error {
	for _, name := range c.DataProcesses(member) {
		if err := c.Kill(ctx, name); err != nil && !errors.Is(err, errNotRunning) {
			return err
		}
	}
	entries, err := os.ReadDir(c.MemberDir(member))
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(c.MemberDir(member), e.Name())))
	}
	return err
}

// RestartMember starts those DataProcesses of a member that do not run. It does not wait for them.
func (c *Cluster) RestartMember(member string) (err error) {
	for _, name := range c.DataProcesses(member) {
		if !c.process(name).running() {
			err = errors.Join(err, c.Restart(name))
		}
	}
	return err
}

// waitFoundersVote waits until the endpoints of a new cluster belong to different voters. With self-healing, a member
// that misses the first election joins as a learner. Until its promotion, the fault of another member costs the quorum.
func (c *Cluster) waitFoundersVote(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyWithin)
	defer cancel()
	cl, err := c.Client()
	if err != nil {
		return err
	}
	defer cl.Close()
	return waitFor(ctx, "the votes of all members", func() (bool, error) {
		try, cancel := context.WithTimeout(ctx, askWithin)
		defer cancel()
		voters := make(map[uint64]bool)
		for _, endpoint := range c.Endpoints() {
			status, err := cl.Status(try, endpoint)
			if errors.Is(err, rpctypes.ErrUserEmpty) { // restored data has auth, which hides the status
				return true, nil
			}
			if err == nil && len(status.Errors) == 0 && !status.IsLearner {
				voters[status.Header.MemberId] = true
			}
		}
		return len(voters) >= min(len(c.members), c.opts.Members), c.checkRunning()
	})
}

// WaitVoter waits until the other members list a voter with the given name and an ID other than old.
// It returns that ID.
func (c *Cluster) WaitVoter(ctx context.Context, member string, old uint64) (id uint64, err error) {
	var others []string
	for _, m := range c.members {
		if m.Name != member {
			others = append(others, m.Endpoint)
		}
	}
	cl, err := c.Client(others...)
	if err != nil {
		return 0, err
	}
	defer cl.Close()
	err = waitFor(ctx, "the vote of "+member, func() (bool, error) {
		try, cancel := context.WithTimeout(ctx, askWithin)
		defer cancel()
		if list, err := cl.MemberList(try); err == nil {
			if i := slices.IndexFunc(list.Members, func(m *pb.Member) bool { return m.Name == member && m.ID != old && !m.IsLearner }); i >= 0 {
				id = list.Members[i].ID
			}
		}
		return id != 0, c.checkRunning()
	})
	return id, err
}

// StartMember starts one more member of a cluster with Options.SelfHeal on the loopback interface.
// Unlike Grow, it does not add the member to the cluster, and does not wait for it.
func (c *Cluster) StartMember() error {
	first, err := ports.Free(growPorts)
	if err != nil {
		return err
	}
	list := []*pb.Member{{PeerURLs: []string{"http://" + ports.Loopback(first+1)}}}
	for _, m := range c.members {
		list = append(list, &pb.Member{Name: m.Name, PeerURLs: []string{"http://" + m.Peer}})
	}
	_, err = c.startNext(first, list)
	return err
}

// Forget takes a removed member out of Members and Endpoints. Its processes may exit from then on.
func (c *Cluster) Forget(member string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.members = slices.DeleteFunc(slices.Clone(c.members), func(m Member) bool { return m.Name == member })
	for _, name := range c.DataProcesses(member) {
		if i := slices.Index(c.main, name); i >= 0 {
			c.main, c.daemons = slices.Delete(c.main, i, i+1), append(c.daemons, name)
		}
	}
}
