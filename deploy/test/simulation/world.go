package simulation

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/deploy/test/workload"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/bus/bustest"
	"github.com/quartet-kv/quartet/services/bus/memory"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

const (
	// fixedSeeds is the number of seeds that run without flags.
	fixedSeeds = 4
	// rounds is the number of times that a run injects faults, waits for the cluster and checks it.
	rounds = 4
	// faultsLast is how long faults begin in one round.
	faultsLast = 40 * time.Second
	// formationFaultsLast is the same for the first start of the cluster, in half of the runs.
	formationFaultsLast = 8 * time.Second
	// calmLasts is the least time for which a workload runs after the last fault. A member notices missing files in that time.
	calmLasts = 4 * time.Second
	// serviceWithin is the time in which the cluster must be intact again after the last fault.
	serviceWithin = 2 * time.Minute
	// clientHost runs the clients and the operator. No fault cuts it off from a running machine.
	clientHost = "client"
	// busHost stands for the server of the change feed.
	busHost = "bus"
)

// Result is the outcome of one run.
type Result struct {
	// Finding is the first guarantee that the cluster has broken, or empty.
	Finding string
	// Schedule is filled in from the log.
	Schedule  []string
	Simulated time.Duration
	// Reached counts the decisions of the recovery tables, by fault and action, and the rare events.
	Reached map[string]int
}

// world is a cluster with its machines, its clients and its operator.
type world struct {
	seed     uint64
	settings settings
	dir      string
	journal  *journal
	network  *network
	bus      *memory.Bus
	feed     *bustest.Fault
	// machines can run members, and gateways run separate gateways.
	machines, gateways []*machine
	// otherMemory is what the process of each gateway needs apart from its clients.
	otherMemory atomic.Int64
	// members are the machines that the operator wants in the cluster.
	members atomic.Pointer[[]*machine]
	// focus is the machine on which the operator has worked last. Faults prefer it, so they strike during repairs.
	focus atomic.Pointer[machine]
	// struck is the target of the last fault. Faults prefer it too, so they overlap on one machine.
	struck atomic.Pointer[machine]
	// served is what clients have seen since the last loss of writes.
	served atomic.Pointer[served]
	// conflicted is set when a member reports a peer with other committed entries.
	conflicted atomic.Bool
	// mayConflict is true if the cluster has lost writes in this round.
	mayConflict atomic.Bool
	// rolledBack is true if all volumes were rolled back in this round.
	rolledBack atomic.Bool
	// moments has a channel for each message of the list of that name.
	moments map[string]chan *machine
	// nemeses counts the nemeses that have run.
	nemeses  int
	findings chan string

	// The clients' connections.
	token       rootToken
	retired     atomic.Pointer[string] // see retireToken
	dialOptions []grpc.DialOption
	dialer      *dial.GRPC
	client      *clientv3.Client
	web         *http.Client
}

// Run simulates a cluster with the settings and faults of a seed. It must run in a synctest bubble, and leaves its
// goroutines running. It keeps the members' files in dir, and writes the merged log to out.
func Run(seed uint64, dir string, out io.Writer) Result {
	w := newWorld(seed, dir, out)
	go func() {
		w.operate()
		w.findings <- ""
	}()
	finding := <-w.findings
	result := w.journal.result()
	result.Finding = finding
	return result
}

func newWorld(seed uint64, dir string, out io.Writer) *world {
	w := &world{seed: seed, dir: dir, journal: newJournal(out), bus: memory.New(bus.QueueLimits{}), findings: make(chan string)}
	w.settings, w.moments = chooseSettings(seed), map[string]chan *machine{}
	for _, message := range moments {
		w.moments[message] = make(chan *machine)
	}
	w.journal.say("seed %d: %+v", seed, w.settings)
	w.network, w.feed = newNetwork(w.settings.Latency), &bustest.Fault{Inner: w.bus, Seed: seed, Percent: w.settings.FeedFaults}
	w.network.nearClients = w.settings.Distant
	for i, engine := range w.settings.Engines {
		m := w.newMember(fmt.Sprint("m", i+1))
		m.store.engine = engine
		w.machines = append(w.machines, m)
	}
	for i := range w.settings.Gateways {
		w.gateways = append(w.gateways, w.newMachine(fmt.Sprint("g", i+1), runsGatewayd))
	}
	s := &sockets{network: w.network, host: clientHost}
	w.writePasswordFile()
	w.writeInitialKeys()
	w.dialOptions = append(s.dialOptions(), grpc.WithPerRPCCredentials(&w.token))
	w.dialer, w.client = dial.NewGRPC(s.dialOptions()...), w.newClient(w.hosts()...)
	w.web = &http.Client{Timeout: callWithin, Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return s.dial(ctx, addr) },
	}}
	return w
}

// random returns one of the seed's independent sequences.
func (w *world) random(stream int) *rand.Rand { return rand.New(rand.NewPCG(w.seed, uint64(stream))) }

// fail ends the run with a finding. It does not return.
func (w *world) fail(format string, args ...any) {
	w.findings <- fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func (w *world) hosts() []*machine { return slices.Concat(w.machines, w.gateways) }

func (w *world) currentMembers() []*machine { return *w.members.Load() }

func endpointsOf(machines []*machine) (endpoints []string) {
	for _, m := range machines {
		endpoints = append(endpoints, m.clientAddress())
	}
	return endpoints
}

func (w *world) newClient(machines ...*machine) *clientv3.Client {
	return must(clientv3.New(clientv3.Config{
		Endpoints: endpointsOf(machines), DialOptions: w.dialOptions, MaxUnaryRetries: 1, Logger: zap.NewNop(),
	}))
}

// operate forms the cluster and runs the rounds.
func (w *world) operate() {
	o := &operator{world: w, r: w.random(1), spare: map[*machine]func(){}}
	w.members.Store(new(w.machines[:w.settings.Members]))
	for _, m := range w.machines[w.settings.Members:] {
		o.spare[m] = m.daemons.holdDown()
	}
	for _, m := range daemonsOf(w.hosts()) {
		go m.supervise()
	}
	forming, cancel := context.WithTimeout(context.Background(), pick(o.r, 0, formationFaultsLast))
	defer cancel()
	o.runNemeses(forming)
	o.deadline = time.Now().Add(serviceWithin)
	if w.settings.Auth {
		o.until("a token", w.logIn)
	}
	o.deleteInitialKeys()
	o.until("the first write", func(ctx context.Context) error {
		_, err := w.client.Put(ctx, canary, "")
		return err
	})
	o.waitIntact()
	w.startMonitors()
	go w.writeBallast(w.random(2))
	go w.readBallast(w.random(-2))
	if w.settings.Cramped {
		w.otherMemory.Store(w.settings.memoryLimit() / 4 * 3)
	}
	for round := range rounds {
		o.runRound(round)
	}
	w.otherMemory.Store(0)
	o.checkInitialKeysStayDeleted()
	o.checkPasswordChange()
	o.checkLessorsWithoutQuorum()
	o.checkHandover()
	o.checkFrozenClients()
	o.checkShortage()
	o.checkRevocation()
	o.checkKeyReplacement()
}

// runRound runs a workload under faults, and checks it at all members and gateways once the cluster has recovered.
func (o *operator) runRound(round int) {
	o.journal.say("round %d", round)
	o.deadline = time.Now().Add(faultsLast + serviceWithin)
	o.scaleGateways()
	o.startWorkload(false)
	ctx, cancel := context.WithTimeout(context.Background(), faultsLast)
	defer cancel()
	var faults sync.WaitGroup
	faults.Go(func() { o.runNemeses(ctx) })
	o.work(ctx)
	faults.Wait()
	o.useGateways(len(o.gateways))
	o.journal.say("the faults have ended")
	o.deadline = time.Now().Add(serviceWithin)
	time.Sleep(calmLasts)
	o.restarts.Wait()
	o.waitIntact()
	o.load.Stop()
	checking, cancel := context.WithTimeout(context.Background(), serviceWithin)
	defer cancel()
	members := o.currentMembers()
	if findings := o.load.Check(checking, endpointsOf(slices.Concat(members, o.gateways)), len(members), o.dir); len(findings) > 0 {
		o.fail("%q", findings)
	}
	o.journal.say("checked %v", o.load)
	o.load.Close()
	o.checkSlowStores(checking, slices.Concat(members, o.gateways))
	o.waitGreen()
	if o.settings.Extended {
		o.checkSignals()
	}
	o.rolledBack.Store(false)
	o.mayConflict.Store(false)
	for _, m := range o.hosts() {
		m.harms.Store(uint32(m.corrupted))
	}
}

// runNemeses injects overlapping faults until ctx ends, and returns when the last fault has ended.
func (w *world) runNemeses(ctx context.Context) {
	var running sync.WaitGroup
	for range w.settings.Nemeses {
		w.nemeses++
		n := &nemesis{w, w.random(2 + w.nemeses)}
		running.Go(func() { n.run(ctx) })
	}
	running.Wait()
}

// startWorkload waits until the cluster accepts writes, and starts a new workload.
func (o *operator) startWorkload(afterLoss bool) {
	o.workloads++
	var after int64
	o.until("a write", func(ctx context.Context) error {
		resp, err := o.client.Put(ctx, "workload", "")
		if err == nil {
			after = resp.Header.Revision
		}
		return err
	})
	o.load = must(workload.Start(context.Background(), workload.Config{
		Endpoints: endpointsOf(o.hosts()), DialOptions: o.dialOptions,
		Seed: o.r.Uint64(), Number: o.workloads, After: after, Pause: o.settings.CallPause, LinearizableOnly: afterLoss,
		Crowd: o.settings.Crowd, HandoverProgress: o.settings.HandoverProgress,
	}))
}
