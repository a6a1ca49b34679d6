package allinone

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/bus/memory"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/inproc"
)

// UpConfig describes a whole cluster in this process.
type UpConfig struct {
	Members int
	// ClientAddrs has one address for each gateway.
	ClientAddrs []string
	// ConsoleAddr is where the first gateway shows the cluster; empty is nowhere.
	ConsoleAddr string
	DataDir     string
	Log         *slog.Logger
	// Daemons holds the options of every member and gateway. NewUp adds their names, addresses and directories.
	Daemons assembly.Config
	// Memory is the memory budget of the whole cluster.
	Memory Memory
}

// NewUp opens the cluster's data and returns a function that runs the cluster until its context ends.
func NewUp(c UpConfig) (func(context.Context) error, error) {
	u := &up{UpConfig: c, fabric: inproc.NewFabric(), bus: memory.New(bus.QueueLimits{})}
	for i := 1; i <= c.Members; i++ {
		u.registries = append(u.registries, prometheus.NewRegistry())
		u.members = append(u.members, consensusd.Member{
			Name: fmt.Sprintf("m%d", i), PeerURLs: []string{"inproc://" + address("consensusd", i)},
			Consensus: address("consensusd", i), Store: address("stored", i), Lease: address("leased", i),
		})
	}
	var order, state, time, face daemon.Stage
	for i := 1; i <= c.Members; i++ {
		if err := u.member(i, &order, &state, &time); err != nil {
			return nil, err
		}
	}
	for i := range c.ClientAddrs {
		cfg := u.gatewayConfig(i)
		registry := daemon.NewRegistry()
		g, err := gatewayd.New(cfg, gatewayd.Deps{Log: c.Log.With("daemon", cfg.Name), Metrics: registry, Gatherer: u.gatherer(i, registry), Dialer: u.fabric, Bus: u.bus})
		if err != nil {
			return nil, err
		}
		face = append(face, g.Run)
	}
	return func(ctx context.Context) error { return daemon.RunStages(ctx, order, state, time, face) }, nil
}

// up is a cluster while it is put together.
type up struct {
	UpConfig
	fabric  *inproc.Fabric
	bus     *memory.Bus
	members []consensusd.Member
	// registries holds the metrics of each member's consensusd, stored and leased.
	registries []*prometheus.Registry
}

func address(kind string, i int) string { return fmt.Sprintf("%s-%d", kind, i) }

// gatewayConfig returns the configuration of gateway i, counted from 0.
func (u *up) gatewayConfig(i int) gatewayd.Config {
	c := u.Daemons.Gateway
	c.Name = address("gatewayd", i+1)
	c.Member = u.members[i%u.Members].Name
	c.ClientListen = []string{u.ClientAddrs[i]}
	for _, row := range u.members {
		c.Consensus = append(c.Consensus, row.Consensus)
	}
	if i == 0 && u.ConsoleAddr != "" {
		c.ConsoleListen = []string{u.ConsoleAddr}
	}
	u.Memory.configureGateway(&c, len(u.ClientAddrs))
	return c
}

// memberConfig returns the configuration of a member's consensusd, stored and leased.
func (u *up) memberConfig(row consensusd.Member) assembly.Config {
	c := u.Daemons
	c.WithoutGateway = true // the number of gateways is independent of the members
	c.SetDataDir(filepath.Join(u.DataDir, row.Name))
	c.Locate(assembly.Location{Name: row.Store, Consensus: row.Consensus, Store: row.Store})
	c.Consensus.Name = row.Name
	c.Consensus.Members = u.members
	c.Consensus.SelfHeal = u.Members > 1
	c.Consensus.AllListed = true
	u.Memory.configureConsensus(&c.Consensus, u.Members)
	u.Memory.configureStore(&c.Store, u.Members)
	return c
}

// member opens the daemons of member i, counted from 1, and adds them to the stages.
func (u *up) member(i int, order, state, time *daemon.Stage) error {
	row := u.members[i-1]
	m, err := assembly.Open(u.memberConfig(row), assembly.Deps{
		Log: u.Log, LogSuffix: address("", i), Dialer: u.fabric, Bus: u.bus,
		Metrics: prometheus.WrapRegistererWith(prometheus.Labels{daemon.MemberLabel: row.Name}, u.registries[i-1]),
	})
	if err != nil {
		return err
	}
	*order = append(*order, serveOn(u.fabric, row.Consensus, whileMember{m.Services[0], u.Log.With("daemon", row.Consensus)}))
	*state = append(*state, serveOn(u.fabric, row.Store, m.Services[1]))
	*time = append(*time, serveOn(u.fabric, row.Lease, m.Services[2]))
	return nil
}

// whileMember is a consensusd whose removal from the cluster does not end the
// others in the process.
type whileMember struct {
	daemon.Service
	log *slog.Logger
}

func (w whileMember) Run(ctx context.Context) error {
	err := w.Service.Run(ctx)
	if errors.Is(err, errs.ErrMemberRemoved) {
		w.log.Warn("the member was removed from the cluster; its daemons stay idle until the process exits")
		<-ctx.Done()
		return nil
	}
	return err
}

// serveOn registers services at an address of the fabric and returns what runs
// them; the address stops answering when they have stopped.
func serveOn(f *inproc.Fabric, addr string, services ...daemon.Service) func(context.Context) error {
	server := f.Server(addr)
	var stage daemon.Stage
	for _, s := range services {
		s.Register(server)
		stage = append(stage, s.Run)
	}
	return func(ctx context.Context) error {
		defer server.Stop()
		return daemon.RunStages(ctx, stage)
	}
}
