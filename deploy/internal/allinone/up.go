package allinone

import (
	"cmp"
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

// UpConfig of a whole cluster in this process.
type UpConfig struct {
	Members int
	// ClientAddrs has one address for each gateway.
	ClientAddrs []string
	// ConsoleAddr is where the first gateway shows the cluster; empty is nowhere.
	ConsoleAddr string
	// ConsoleWrites is gatewayd.Config.ConsoleWrites.
	ConsoleWrites bool
	DataDir       string
	// Engine and EngineOptions are those of stored.Config.
	Engine        string
	EngineOptions []string
	Log           *slog.Logger
	// Memory is the memory budget of the whole cluster.
	Memory Memory
	// ExportBytesPerSecond limits the state transfers that each member sends; 0 selects the default.
	ExportBytesPerSecond int64
	// AutoCompactionMode and AutoCompactionRetention are those of leased.Config. Empty values disable automatic compaction.
	AutoCompactionMode, AutoCompactionRetention string
	// Flags is like Options.Flags.
	Flags map[string][]string
}

// NewUp opens the cluster's data and returns a function that runs the cluster until its context ends. A nil Log
// discards the log. Package embedded is the simpler way to run a cluster in a program.
func NewUp(c UpConfig) (func(context.Context) error, error) {
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	u := &up{UpConfig: c, fabric: inproc.NewFabric(), bus: memory.New(bus.QueueLimits{})}
	var seeds []string
	for i := 1; i <= c.Members; i++ {
		seeds = append(seeds, address("consensusd", i))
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
	for i, addr := range c.ClientAddrs {
		name := fmt.Sprintf("gatewayd-%d", i+1)
		daemons := assembly.DefaultConfig("")
		daemons.Flags = c.Flags
		cfg := daemons.Gateway
		cfg.Name, cfg.Member, cfg.ClientListen, cfg.Consensus = name, u.members[i%c.Members].Name, []string{addr}, seeds
		if i == 0 && c.ConsoleAddr != "" {
			cfg.ConsoleListen = []string{c.ConsoleAddr}
			cfg.ConsoleWrites = c.ConsoleWrites
		}
		c.Memory.configureGateway(cfg, len(c.ClientAddrs))
		err := daemons.ApplyFlags()
		if err != nil {
			return nil, err
		}
		registry := daemon.NewRegistry()
		g, err := gatewayd.New(*cfg, gatewayd.Deps{Log: c.Log.With("daemon", name), Metrics: registry, Gatherer: u.gatherer(i, registry), Dialer: u.fabric, Bus: u.bus})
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

// member opens the daemons of member i, counted from 1, and adds them to the stages.
func (u *up) member(i int, order, state, time *daemon.Stage) error {
	row := u.members[i-1]
	c := assembly.DefaultConfig(filepath.Join(u.DataDir, row.Name))
	c.Gateway = nil // the number of gateways is independent of the members
	c.Locate(assembly.Location{Name: row.Store, Consensus: row.Consensus, Store: row.Store})
	c.Consensus.Name, c.Consensus.Members, c.Consensus.SelfHeal, c.Consensus.AllListed = row.Name, u.members, u.Members > 1, true
	c.Store.Engine, c.Store.EngineOptions = u.Engine, u.EngineOptions
	c.Store.ExportBytesPerSecond = u.ExportBytesPerSecond
	c.Flags = u.Flags
	c.Lease.AutoCompactionMode, c.Lease.AutoCompactionRetention = u.AutoCompactionMode, u.AutoCompactionRetention
	u.Memory.configureConsensus(&c.Consensus, u.Members)
	u.Memory.configureStore(&c.Store, u.Members)
	m, err := assembly.Open(c, assembly.Deps{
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
