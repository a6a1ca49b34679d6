package simulation

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/inproc"
)

// process is one run of a machine's program. A killed process is cut off from everything, and then stops like any other.
type process struct {
	machine *machine
	log     *slog.Logger
	sockets *sockets
	disk    *disk
	// listed are the members in the configuration.
	listed   []*machine
	existing bool
	engine   string

	// running ends when the process is asked to stop, and alive when it is killed.
	running, alive context.Context
	stop, kill     context.CancelFunc

	killed, installing atomic.Bool
	// These fields record the disk faults that the process has met.
	changeFailed, readFailed, lostFiles, sawFullDisk atomic.Bool
}

func (m *machine) newProcessLocked() *process {
	w := m.world
	p := &process{machine: m, sockets: &sockets{network: w.network, host: m.name}, existing: m.existing, engine: m.engine}
	if p.listed = m.outdated; p.listed == nil {
		p.listed = w.currentMembers()
	}
	p.alive, p.kill = context.WithCancel(context.Background())
	p.running, p.stop = context.WithCancel(p.alive)
	p.log = w.journal.logger(m, &p.killed)
	p.disk = &disk{
		FS: filesys.OS(), volume: m.volume, open: map[*file]struct{}{}, refusesStatfs: w.settings.RefusesStatfs,
		admit: func(a access, path string) error { return m.admit(p, a, path) },
		isFull: func() bool {
			full := slices.ContainsFunc(m.faultsOf(p), func(f *diskFault) bool { return f.full })
			if full {
				p.sawFullDisk.Store(true)
			}
			return full
		},
	}
	if w.settings.Extended {
		p.disk.writeBack = p.writeBack
	}
	p.disk.logDiskBytes = w.settings.LogDiskBytes
	switch {
	case w.settings.LogDiskBytes == 0:
	case m.runs == runsMember:
		p.disk.logDisk = walName
	case m.runs == runsConsensusd:
		p.disk.logDisk = dataName
	}
	return p
}

// writeBack applies the disk faults to a write-back, and counts it.
func (p *process) writeBack(path string) error {
	journal := p.machine.world.journal
	journal.count("a write-back")
	err := p.machine.admit(p, writesBack, path)
	if err != nil {
		journal.count("a write-back fails")
	}
	return err
}

// run runs the machine's program until it ends.
func (p *process) run() error {
	p.log.Info("the process starts")
	dialer := dial.NewGRPC(p.sockets.dialOptions()...)
	defer dialer.Close()
	if p.machine.runs == runsGatewayd {
		return p.runGateway(dialer)
	}
	if p.machine.runs != runsMember {
		return p.runDaemon(dialer)
	}
	if backup := p.machine.backup.Load(); backup != nil {
		if err := p.install(*backup); err != nil {
			return err
		}
	}
	if p.machine.world.settings.WALDir {
		err := placeLog(p.disk, p.disk.volume.data(), p.disk.volume.path(walName), p.machine.world.settings.SelfHeal, p.log)
		if err != nil {
			return err
		}
	}
	return p.runMember(dialer)
}

// placeLog checks a data directory and carries out --wal-dir, as the command member does.
func placeLog(fs filesys.FS, dataDir, walDir string, selfHeal bool, log *slog.Logger) error {
	c := install.Config{
		FS: fs, Etcd: etcddir.Config{DataDir: dataDir, WALDir: walDir}, WALDir: walDir, Layout: allinone.MemberDirLayout(), SelfHeal: selfHeal,
	}
	_, err := install.Prepare(c)
	if err != nil {
		return err
	}
	return install.PlaceLog(c, log)
}

// runGateway runs a gateway in its own process. The gateway of a split member is bound to that member.
func (p *process) runGateway(dialer dial.Dialer) error {
	m, w := p.machine, p.machine.world
	c := gatewayd.DefaultConfig()
	c.Name, c.ClientListen, c.CacheBytes = m.name, []string{m.clientAddress()}, w.settings.CacheBytes
	for _, member := range p.listed {
		c.Consensus = append(c.Consensus, member.peerAddress())
	}
	if m.member != m {
		c.Member = m.member.name
	}
	w.settings.configureGateway(&c)
	w.limitMemory(&c)
	w.configureAuth(&c)
	w.configureInitialKeys(&c)
	c.StalenessMax, c.Inherit = w.settings.Staleness, w.settings.Inherit
	deps := gatewayd.Deps{Log: p.log, Dialer: slowDialer{dialer, w}, Network: p.sockets}
	if w.settings.Bus {
		deps.Bus = w.feed
	}
	g, err := gatewayd.New(c, deps)
	if err != nil {
		return err
	}
	return g.Run(p.running)
}

// runMember connects the member's own daemons in memory and all others with gRPC, as the command member does.
func (p *process) runMember(dialer dial.Dialer) error {
	m, fabric := p.machine, inproc.NewFabric()
	local := fabric.Server(m.peerAddress())
	defer local.Stop()
	dialer = slowDialer{dial.Overlay(fabric, dialer), m.world}
	deps := assembly.Deps{Log: p.log, Metrics: prometheus.NewRegistry(), Dialer: dialer, FS: p.disk, Network: p.sockets}
	if m.world.settings.Bus {
		deps.Bus = p
	}
	member, err := assembly.Open(p.memberConfig(), deps)
	if err != nil {
		p.sockets.close()
		member.Discard()
		return err
	}
	member.Register(local)
	defer p.serve(member.Register)()
	return member.Run(p.running)
}

// serve offers services to the other processes until stop is called.
func (p *process) serve(register func(grpc.ServiceRegistrar)) (stop func()) {
	server := daemon.NewServer(p.machine.hangOptions()...)
	register(server)
	l, err := p.sockets.Listen(p.machine.peerAddress())
	if err == nil { // only a killed process cannot listen
		go func() { _ = server.Serve(l) }() // Serve fails when the process ends
	}
	return server.Stop
}

// memberConfig returns the configuration of the member to which the process belongs.
func (p *process) memberConfig() assembly.Config {
	m := p.machine.member
	c := assembly.DefaultConfig(p.disk.volume.data())
	c.Locate(assembly.Location{Name: m.name, Consensus: m.peerAddress(), Store: m.store.peerAddress()})
	c.Consensus.Name, c.Consensus.Join = m.name, p.existing
	c.Store.Engine, c.Gateway.ClientListen = p.engine, []string{m.clientAddress()}
	listed := p.listed
	if !slices.Contains(listed, m) {
		listed = append(slices.Clip(listed), m)
	}
	for _, member := range listed {
		addr := member.peerAddress()
		c.Consensus.Members = append(c.Consensus.Members, consensusd.Member{
			Name: member.name, PeerURLs: []string{"http://" + addr}, Consensus: addr,
			Store: member.store.peerAddress(), Lease: member.lessor.peerAddress(),
		})
	}
	m.world.settings.configureMember(&c)
	m.world.limitMemory(&c.Gateway)
	m.world.configureAuth(&c.Gateway)
	m.world.configureInitialKeys(&c.Gateway)
	if m.store.lowQuotas.Load() > 0 {
		c.Store.QuotaBytes = m.world.settings.QuotaBytes
	}
	c.Consensus.Join = c.Consensus.Join && (c.Consensus.SelfHeal || len(listed) > 1) // the last member has nobody to join
	return c
}

// Publish implements bus.Publisher. The batch is lost if the process is dead, or is a separate store that is cut off.
func (p *process) Publish(ctx context.Context, b *buspb.Batch) error {
	m := p.machine
	if p.killed.Load() || m.runs == runsStored && m.world.network.isCut(route{m.name, busHost, m.name}) {
		return nil
	}
	if m.world.settings.CompressesBus {
		received, err := bus.Decompress(bus.Compress(b))
		if err != nil {
			m.world.fail("decompressing a batch failed: %v", err)
		}
		b = received
	}
	return m.world.bus.Publish(ctx, b)
}
