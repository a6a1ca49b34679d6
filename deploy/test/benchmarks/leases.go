package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// Leases says how many leases a cluster gets before they are renewed and listed, and its
// leadership moves.
type Leases struct {
	bench.Clusters
	Leases int
	Keys   int           // attached to each
	Last   time.Duration // of each measurement
}

// DefaultLeases takes about a minute for each target on two cores.
func DefaultLeases() Leases {
	return Leases{Clusters: bench.Clusters{Members: 3, Engine: "badger"}, Leases: 100_000, Keys: 10, Last: 10 * time.Second}
}

// AddFlags declares every field as a flag.
func (c *Leases) AddFlags(f *pflag.FlagSet) {
	c.AddClusterFlags(f)
	f.IntVar(&c.Leases, "leases", c.Leases, "number of leases to grant")
	f.IntVar(&c.Keys, "keys", c.Keys, "number of keys attached to each lease")
	f.DurationVar(&c.Last, "last", c.Last, "duration of each measurement: of keep-alives, and of requests before and after the leadership transfer")
}

// attachedMax keys fit into one transaction.
const attachedMax = 128

// Validate reports every violation at once, and reads the list of targets.
func (c *Leases) Validate() error {
	errs := []error{checkClusters(&c.Clusters, 2, harness.Kinds()...), bench.Positive("leases", c.Leases), bench.Positive("last", c.Last)}
	if c.Keys < 0 || c.Keys > attachedMax {
		errs = append(errs, fmt.Errorf("--keys %d: use 0 to %d", c.Keys, attachedMax))
	}
	return errors.Join(errs...)
}

// LeaseCosts are those of one target.
type LeaseCosts struct {
	Target      harness.Kind
	Grant, List time.Duration // of all leases
	PeakRSS     int64         // bytes, all servers together
	Renewals    float64       // a second, on streams that stay open
	RenewalCPU  time.Duration // of all servers, for one
	// KeepAlives and Grants are those before leadership moves, and from then on.
	KeepAlives, Grants [phases]Spread
}

// RunLeases measures each target in a cluster of its own.
func RunLeases(ctx context.Context, cfg Leases, log *slog.Logger) (all []LeaseCosts, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	return runTargets(ctx, &cfg.Clusters, log, func(ctx context.Context, f *fixture) (LeaseCosts, error) {
		l := &lessees{fixture: f, cfg: cfg, costs: LeaseCosts{Target: f.cluster.Kind()}}
		for _, step := range []func(context.Context) error{l.grant, l.list, l.move, l.renew} {
			if err := step(ctx); err != nil {
				return LeaseCosts{}, err
			}
		}
		return l.costs, nil
	})
}

// lessees hold the leases 1 to cfg.Leases.
type lessees struct {
	*fixture
	cfg   Leases
	costs LeaseCosts
}

const (
	lesseeClients = 500
	lesseeTTL     = 24 * 60 * 60 // seconds; none ends meanwhile
	lesseeRate    = 50           // keep-alives a second around the move, and grants
)

func (l *lessees) grant(ctx context.Context) error {
	began, leases := time.Now(), etcdserverpb.NewLeaseClient(l.client.ActiveConnection())
	defer func() { l.costs.Grant = time.Since(began) }()
	var last atomic.Int64
	return bench.Times(ctx, l.cfg.Leases, lesseeClients, func(ctx context.Context, _ int) error {
		id := last.Add(1)
		if _, err := leases.LeaseGrant(ctx, &etcdserverpb.LeaseGrantRequest{ID: id, TTL: lesseeTTL}); err != nil || l.cfg.Keys == 0 {
			return err
		}
		return bench.PutBatch(ctx, l.client, 0, l.cfg.Keys, func(i int) clientv3.Op {
			return clientv3.OpPut(fmt.Sprintf("%s%08d/%d", leasePrefix, id, i), "", clientv3.WithLease(clientv3.LeaseID(id)))
		})
	})
}

func (l *lessees) list(ctx context.Context) error {
	if err := clock.Sleep(ctx, l.cfg.Last); err != nil { // engines finish what the grants began
		return err
	}
	began := time.Now()
	all, err := l.client.Leases(ctx)
	if l.costs.List = time.Since(began); err == nil && len(all.Leases) != l.cfg.Leases {
		return fmt.Errorf("the lease list has an unexpected length of %d", len(all.Leases))
	}
	return err
}

// move has another member lead, whose lessor is promoted, while clients renew and grant.
func (l *lessees) move(ctx context.Context) error {
	n, endpoint, err := l.cluster.Leader(ctx)
	if err != nil {
		return err
	}
	next, err := l.client.Status(ctx, l.cluster.Endpoints()[n%l.cfg.Members])
	if err != nil {
		return err
	}
	leader, err := l.connect(endpoint)
	if err != nil {
		return err
	}
	beating, stop := context.WithTimeout(ctx, 2*l.cfg.Last)
	defer stop()
	keepAlives := l.startPulse(beating, lesseeRate, func(ctx context.Context, n int) error {
		_, err := l.client.KeepAliveOnce(ctx, clientv3.LeaseID(1+n%l.cfg.Leases))
		return err
	})
	grants := l.startPulse(beating, lesseeRate, func(ctx context.Context, _ int) error {
		_, err := l.client.Grant(ctx, lesseeTTL)
		return err
	})
	_ = clock.Sleep(ctx, l.cfg.Last) // the call fails as well
	began := time.Now()
	_, err = leader.MoveLeader(ctx, next.Header.MemberId)
	l.tasks.Wait()
	l.costs.KeepAlives, l.costs.Grants = keepAlives.spreads(began, time.Now()), grants.spreads(began, time.Now())
	return err
}

// renew goes round all leases, each client on its stream and one at a time.
func (l *lessees) renew(ctx context.Context) error {
	before, err := l.cluster.Usage()
	if err != nil {
		return err
	}
	began := time.Now()
	var renewed atomic.Int64
	err = bench.Times(ctx, lesseeClients, lesseeClients, func(ctx context.Context, _ int) error {
		stream, err := etcdserverpb.NewLeaseClient(l.client.ActiveConnection()).LeaseKeepAlive(ctx)
		for err == nil && time.Since(began) < l.cfg.Last {
			_ = stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: 1 + renewed.Add(1)%int64(l.cfg.Leases)}) // Recv knows why
			var r *etcdserverpb.LeaseKeepAliveResponse
			if r, err = stream.Recv(); err == nil && r.TTL != lesseeTTL {
				err = fmt.Errorf("the keep-alive of lease %d returned an unexpected TTL of %d s", r.ID, r.TTL)
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	after, err := l.cluster.Usage()
	l.costs.Renewals = float64(renewed.Load()) / time.Since(began).Seconds()
	l.costs.RenewalCPU, l.costs.PeakRSS = (after.CPU-before.CPU)/time.Duration(max(renewed.Load(), 1)), after.PeakRSS
	return err
}

// WriteLeases writes a table.
func WriteLeases(out io.Writer, cfg Leases, all []LeaseCosts) error {
	caption := fmt.Sprintf("%d members, %d leases with %d keys each; slowest requests before → after a leadership transfer\n\n", cfg.Members, cfg.Leases, cfg.Keys)
	const header = "target | grant all, s | list all, s | slowest keep-alive, ms | slowest grant, ms | failed | keep-alives/s | server CPU µs/keep-alive | peak MB per member"
	return bench.WriteTable(out, caption, header, all, func(c LeaseCosts) string {
		row, failed := fmt.Sprintf("%s | %.0f | %.1f", c.Target, c.Grant.Seconds(), c.List.Seconds()), 0
		for _, s := range [][phases]Spread{c.KeepAlives, c.Grants} {
			row += fmt.Sprintf(" | %d → %d", s[before].Max.Milliseconds(), s[during].Max.Milliseconds())
			failed += s[before].Failed + s[during].Failed
		}
		return fmt.Sprintf("%s | %d | %.0f | %.1f | %d", row, failed, c.Renewals, bench.Micros(c.RenewalCPU), c.PeakRSS/int64(cfg.Members)>>20)
	})
}

func leasesCommand() *cobra.Command {
	cfg := DefaultLeases()
	cmd := &cobra.Command{
		Use:     "leases",
		Short:   "Measure clusters that hold many leases",
		Long:    "Starts each target, grants many leases with attached keys, and lists them. Then transfers leadership\nwhile clients renew and grant leases. Finally measures the maximum rate of keep-alives on open streams.",
		Example: "  go run ./deploy/test/benchmarks leases --targets compact,etcd37 --members 2 --leases 1000000",
		Args:    cobra.NoArgs,
		RunE:    bench.RunAndWrite(&cfg, &cfg.Clusters, RunLeases, WriteLeases),
	}
	cfg.AddFlags(cmd.Flags())
	return cmd
}
