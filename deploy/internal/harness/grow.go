package harness

import (
	"context"
	"fmt"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

// Grow adds a member to a cluster (compact, split or etcd) as an operator does, and
// starts it: first told to the cluster, then started. It returns when the new member
// serves, as a voter or as a learner. In split it has a gateway of its own.
func (c *Cluster) Grow(ctx context.Context, learner bool) (Member, error) {
	first, err := ports.Free(growPorts)
	if err != nil {
		return Member{}, err
	}
	cl, err := c.Client()
	if err != nil {
		return Member{}, err
	}
	defer cl.Close()
	add := cl.MemberAdd
	if learner {
		add = cl.MemberAddAsLearner
	}
	url := "http://" + ports.Loopback(first+1)
	var added *clientv3.MemberAddResponse
	// A young etcd refuses for some seconds.
	err = waitFor(ctx, "the addition of a member", func() (bool, error) {
		added, err = add(ctx, []string{url})
		return err == nil, nil
	})
	if err != nil {
		return Member{}, err
	}
	return c.join(ctx, first, added.Members)
}

// growPorts are those of a new member: for clients, for peers and, in split, of its
// stored and its leased.
const growPorts = 4

// startNext starts another member on the ports from first on, and returns the names of its processes.
// The list must have the new member's peer URL, which uses the second port.
func (c *Cluster) startNext(first int, members []*pb.Member) ([]string, error) {
	number := len(c.members) + 1
	name := fmt.Sprintf("m%d", number)
	names := []string{name}
	if c.opts.Kind == Split {
		names = c.addDaemons(number, first)
	} else {
		c.addMember(name, first, initialCluster(name, "http://"+ports.Loopback(first+1), members), "existing")
	}
	for _, process := range names {
		if err := c.Restart(process); err != nil {
			return nil, err
		}
	}
	return names, nil
}

// join starts a member that has been added to the cluster, and waits until it serves.
func (c *Cluster) join(ctx context.Context, first int, members []*pb.Member) (Member, error) {
	names, err := c.startNext(first, members)
	m := c.members[len(c.members)-1]
	if err != nil {
		return m, err
	}
	cl, err := c.dial([]string{m.Endpoint}, FastReconnect)
	if err != nil {
		return m, err
	}
	defer cl.Close()
	return m, waitFor(ctx, "status of "+m.Name, func() (bool, error) {
		for _, process := range names {
			if !c.process(process).running() {
				return false, fmt.Errorf("process %s exited", process)
			}
		}
		st, err := cl.Status(ctx, m.Endpoint)
		return err == nil && st.Leader != 0, nil
	})
}

// initialCluster names the members for one that joins them.
func initialCluster(name, url string, members []*pb.Member) string {
	var initial []string
	for _, m := range members {
		switch {
		case slices.Contains(m.PeerURLs, url):
			m.Name = name
		case m.Name == "": // added before, and not started yet
			m.Name = fmt.Sprintf("%x", m.ID)
		}
		initial = append(initial, m.Name+"="+m.PeerURLs[0])
	}
	return strings.Join(initial, ",")
}

// addDaemons plans a further member of split: its daemons and a gateway run as the first
// member's do, with names, addresses and data of their own.
func (c *Cluster) addDaemons(number, first int) (names []string) {
	client, consensus, store, lease := ports.Loopback(first), ports.Loopback(first+1), ports.Loopback(first+2), ports.Loopback(first+3)
	member := fmt.Sprintf("m%d", number)
	like := func(kind string, flags ...string) []string {
		argv := slices.Clone(c.process(kind + "-1").argv)
		for _, f := range flags {
			argv = withFlag(argv, f)
		}
		return argv
	}
	add := func(kind, address string, argv []string) {
		name := fmt.Sprintf("%s-%d", kind, number)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.daemons = append(c.daemons, name)
		c.mu.procs[name] = &process{Process: Process{Name: name, Address: address}, argv: argv}
		names = append(names, name)
	}
	add("consensusd", consensus, append(like("consensusd", "--listen="+consensus, "--data-dir="+c.dataDir(member+"-consensus"), "--name="+member),
		"--join", fmt.Sprintf("--member=name=%s,peer=http://%s,store=%s,lease=%s", member, consensus, store, lease)))
	add("stored", store, like("stored", "--listen="+store, "--data-dir="+c.dataDir(member+"-store"), fmt.Sprintf("--name=stored-%d", number), "--member-consensus="+consensus))
	add("leased", lease, like("leased", "--listen="+lease, "--consensus="+consensus, "--store="+store))
	add("gatewayd", client, like("gatewayd", "--client-listen="+client, fmt.Sprintf("--name=gatewayd-%d", number), "--member="+member))
	c.members = append(c.members, Member{Name: member, Endpoint: client})
	return names
}

// withFlag is a command line with --name=value in the place of what it had of that name.
func withFlag(argv []string, flag string) []string {
	name, _, _ := strings.Cut(flag, "=")
	i := slices.IndexFunc(argv, func(a string) bool { return strings.HasPrefix(a, name+"=") })
	if i < 0 {
		return append(argv, flag)
	}
	argv[i] = flag
	return argv
}
