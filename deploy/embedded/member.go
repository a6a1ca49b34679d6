package embedded

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/assembly"
)

type member struct {
	index    int
	links    links
	isolated bool
	process  *process // nil while the member is stopped
}

// process is one run of a member's daemons.
type process struct {
	*assembly.Member
	stop  context.CancelFunc
	ended context.Context
	err   error // valid after ended
}

// memberName is also the member's address for the other members.
func memberName(index int) string { return fmt.Sprint("m", index) }

// startMember opens and runs the daemons of a member.
func (c *Cluster) startMember(m *member) error {
	registry := prometheus.NewRegistry()
	daemons, err := assembly.Open(c.memberConfig(m.index), assembly.Deps{
		Log: c.config.Log.With("name", memberName(m.index)), Metrics: registry, Gatherer: registry, Dialer: m.links,
	})
	if err != nil {
		daemons.Discard()
		return fmt.Errorf("start member %d: %w", m.index, err)
	}
	ctx, stop := context.WithCancel(context.Background())
	ended, end := context.WithCancel(context.Background())
	p := &process{Member: daemons, stop: stop, ended: ended}
	m.process = p
	c.updateLinks()
	go func() {
		defer end()
		p.err = p.Run(ctx)
	}()
	return nil
}

func (c *Cluster) stopMember(m *member) error {
	p := m.process
	if p == nil {
		return nil
	}
	p.stop()
	<-p.ended.Done()
	m.process = nil
	c.updateLinks()
	if p.err != nil {
		return fmt.Errorf("member %d: %w", m.index, p.err)
	}
	return nil
}

func (c *Cluster) memberConfig(index int) assembly.Config {
	name := memberName(index)
	config := assembly.DefaultConfig(filepath.Join(c.config.DataDir, c.config.memberDir(index)))
	config.Locate(assembly.Location{Name: name, Consensus: name, Store: name})
	config.Store.Engine, config.Gateway.ClientListen = c.config.Engine, []string{c.config.Endpoints[index]}
	config.Gateway.InitialKeys = c.config.InitialKeys
	cc := &config.Consensus
	cc.Name, cc.SelfHeal, cc.AllListed = name, c.config.Members > 1, true
	for i := range c.config.Members {
		peer := memberName(i)
		cc.Members = append(cc.Members, consensusd.Member{Name: peer, PeerURLs: []string{"inproc://" + peer}, Consensus: peer, Store: peer, Lease: peer})
	}
	return config
}
