package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/sync/errgroup"
)

// Workload is one thing to measure. Run returns one latency per operation.
type Workload struct {
	title   string
	Prepare func(context.Context, *Load) error
	Run     func(context.Context, *Load) ([]time.Duration, error)
}

// Workloads by name, as --workloads takes them.
var Workloads = map[string]Workload{
	"put":              {"put", nil, runPut},
	"get":              {"get, linearizable", Fill, runGet()},
	"get-serializable": {"get, serializable", Fill, runGet(clientv3.WithSerializable())},
	"range-1000":       {"range of 1000 keys", Fill, runRange(1000)},
	"range-all":        {"range of all keys", Fill, runRange(0)},
	"txn-mixed":        {"txn, half read, half compare and put", Fill, runTxnMixed},
	"txn-put":          {"txn of one put", nil, runTxnPut(1)},
	"txn-64":           {"txn of 64 puts", nil, runTxnPut(64)},
	"stm":              {"stm, read and write of one key", Fill, runSTM},
	"watch":            {"watch, one writer, events delivered", openWatches, runWatch},
	"watch-past":       {"watch of past events with prev_kv, events delivered", WritePast, RunWatchPast},
	"keep-alive":       {"lease keep-alive", grantLeases, runKeepAlive},
}

func workloadNames() []string {
	return []string{"put", "get", "get-serializable", "range-1000", "range-all", "txn-mixed", "txn-put", "txn-64", "stm", "watch", "watch-past", "keep-alive"}
}

// usualWorkloads are all but those that want numbers of their own.
func usualWorkloads() []string {
	return slices.DeleteFunc(workloadNames(), func(name string) bool { return name == "watch-past" || name == "txn-64" || name == "stm" })
}

const (
	KeyPrefix  = "b/"
	watchedKey = "b-watched"
	LeaseTTL   = 3600
	// When filling:
	putsPerTxn  = 100
	bytesPerTxn = 512 << 10
	Fillers     = 8
)

// Key is the nth key, of the configured size.
func (l *Load) Key(n int) string {
	return fmt.Sprintf("%s%0*d", KeyPrefix, l.Config.KeySize-len(KeyPrefix), n)
}

func (l *Load) anyKey() string { return l.Key(rand.IntN(l.Config.Keys)) }

// Fill writes every key that is missing.
func Fill(ctx context.Context, l *Load) error {
	cl := l.Client(0)
	have, err := cl.Get(ctx, KeyPrefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil || have.Count >= int64(l.Config.Keys) {
		return err
	}
	perTxn := min(putsPerTxn, 1+bytesPerTxn/l.Config.ValueSize)
	return PutBatches(ctx, cl, l.Config.Keys, perTxn, Fillers, func(n int) clientv3.Op { return clientv3.OpPut(l.Key(n), l.value) })
}

// PutBatches runs the puts 0 to n-1 in concurrent transactions.
func PutBatches(ctx context.Context, client *clientv3.Client, n, perTxn, callers int, put func(n int) clientv3.Op) error {
	return Times(ctx, (n+perTxn-1)/perTxn, callers, func(ctx context.Context, i int) error {
		return PutBatch(ctx, client, i*perTxn, min((i+1)*perTxn, n), put)
	})
}

// PutBatch runs the puts first to end-1 in one transaction.
func PutBatch(ctx context.Context, client *clientv3.Client, first, end int, put func(n int) clientv3.Op) error {
	puts := make([]clientv3.Op, end-first)
	for i := range puts {
		puts[i] = put(first + i)
	}
	_, err := client.Txn(ctx).Then(puts...).Commit()
	return err
}

// PutRevisions creates revisions by writing the keys in turn.
func (l *Load) PutRevisions(ctx context.Context, revisions, callers int) error {
	return Times(ctx, revisions, callers, func(ctx context.Context, n int) error {
		_, err := l.Client(n).Put(ctx, l.Key(n%l.Config.Keys), l.value)
		return err
	})
}

func runPut(ctx context.Context, l *Load) ([]time.Duration, error) {
	return Each(ctx, l, func(ctx context.Context, w, _ int) error {
		_, err := l.Client(w).Put(ctx, l.anyKey(), l.value)
		return err
	})
}

func runGet(opts ...clientv3.OpOption) func(context.Context, *Load) ([]time.Duration, error) {
	return func(ctx context.Context, l *Load) ([]time.Duration, error) {
		return Each(ctx, l, func(ctx context.Context, w, _ int) error {
			_, err := l.Client(w).Get(ctx, l.anyKey(), opts...)
			return err
		})
	}
}

// runRange reads limit keys from the first one (0: all), in one answer. Ranges
// are large, so fewer of them, from fewer callers.
func runRange(limit int64) func(context.Context, *Load) ([]time.Duration, error) {
	const share, callers = 100, 10
	return func(ctx context.Context, l *Load) ([]time.Duration, error) {
		l.Config.Clients = min(l.Config.Clients, callers)
		l.left.Store(int64(max(1, l.Config.Total/share)))
		return Each(ctx, l, func(ctx context.Context, w, _ int) error {
			_, err := l.Client(w).Get(ctx, KeyPrefix, clientv3.WithPrefix(), clientv3.WithLimit(limit))
			return err
		})
	}
}

func runTxnMixed(ctx context.Context, l *Load) ([]time.Duration, error) {
	return Each(ctx, l, func(ctx context.Context, w, n int) error {
		txn := l.Client(w).Txn(ctx)
		key := l.anyKey()
		if (w+n)%2 == 0 {
			_, err := txn.Then(clientv3.OpGet(key)).Commit()
			return err
		}
		_, err := txn.If(clientv3.Compare(clientv3.Version(key), ">", 0)).Then(clientv3.OpPut(key, l.value)).Commit()
		return err
	})
}

// runTxnPut puts so many neighbouring keys with each transaction.
func runTxnPut(keys int) func(context.Context, *Load) ([]time.Duration, error) {
	return func(ctx context.Context, l *Load) ([]time.Duration, error) {
		return Each(ctx, l, func(ctx context.Context, w, _ int) error {
			first := rand.IntN(max(1, l.Config.Keys-keys))
			return PutBatch(ctx, l.Client(w), first, first+keys, func(n int) clientv3.Op { return clientv3.OpPut(l.Key(n), l.value) })
		})
	}
}

func runSTM(ctx context.Context, l *Load) ([]time.Duration, error) {
	return Each(ctx, l, func(ctx context.Context, w, _ int) error {
		key := l.anyKey()
		_, err := concurrency.NewSTM(l.Client(w), func(s concurrency.STM) error {
			s.Put(key, s.Get(key))
			return nil
		}, concurrency.WithAbortContext(ctx))
		return err
	})
}

// openWatches creates the watchers, which all watch one key. They end with their clients.
func openWatches(ctx context.Context, l *Load) error {
	l.watches = make([]clientv3.WatchChan, l.Config.Watchers)
	return Times(ctx, l.Config.Watchers, l.Config.Conns, func(_ context.Context, i int) error {
		l.watches[i] = l.Client(i).Watch(ctx, watchedKey, clientv3.WithCreatedNotify())
		resp := <-l.watches[i]
		if err := resp.Err(); err != nil {
			return fmt.Errorf("create watch: %w", err)
		}
		if !resp.Created {
			return errors.New("create watch: the stream has ended")
		}
		return nil
	})
}

// runWatch lets one writer put the key that all watchers watch, and in the end delete it. An
// operation is a put's event delivered; its latency runs from before the put.
func runWatch(ctx context.Context, l *Load) ([]time.Duration, error) {
	l.left.Store(int64(max(1, l.Config.Total/l.Config.Watchers)))
	perWatcher := make([][]time.Duration, l.Config.Watchers)
	began := time.Now()
	var wg sync.WaitGroup
	for i, ch := range l.watches {
		wg.Go(func() { perWatcher[i] = takeEvents(ch, began) })
	}
	value, puts := []byte(l.value), 0
	for ; l.take(); puts++ {
		binary.BigEndian.PutUint64(value, uint64(time.Since(began)))
		if _, err := l.Client(0).Put(ctx, watchedKey, string(value)); err != nil {
			return nil, err
		}
	}
	if _, err := l.Client(0).Delete(ctx, watchedKey); err != nil || puts == 0 {
		return nil, err
	}
	wg.Wait()
	latencies := slices.Concat(perWatcher...)
	if want := puts * l.Config.Watchers; len(latencies) != want {
		return nil, fmt.Errorf("%d events delivered, want %d", len(latencies), want)
	}
	return latencies, ctx.Err()
}

func takeEvents(ch clientv3.WatchChan, began time.Time) (latencies []time.Duration) {
	for resp := range ch {
		for _, ev := range resp.Events {
			if ev.Type == clientv3.EventTypeDelete {
				return latencies
			}
			latencies = append(latencies, time.Since(began)-time.Duration(binary.BigEndian.Uint64(ev.Kv.Value)))
		}
	}
	return latencies
}

// WritePast puts keys as often as there are operations, one revision each.
func WritePast(ctx context.Context, l *Load) error {
	const writers = 512
	before, err := l.Client(0).Get(ctx, KeyPrefix, clientv3.WithCountOnly())
	if err != nil {
		return err
	}
	l.past = before.Header.Revision + 1
	return l.PutRevisions(ctx, l.Config.Total, writers)
}

// RunWatchPast has all watchers begin at once where WritePast did, as after a restart of
// what they were connected to. An operation is an event; its latency is since the beginning.
func RunWatchPast(ctx context.Context, l *Load) ([]time.Duration, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	perWatcher := make([][]time.Duration, l.Config.Watchers)
	began := time.Now()
	g, ctx := errgroup.WithContext(ctx)
	for i := range l.Config.Watchers {
		g.Go(func() error {
			for resp := range l.Client(i).Watch(ctx, KeyPrefix, clientv3.WithPrefix(), clientv3.WithRev(l.past), clientv3.WithPrevKV()) {
				if err := resp.Err(); err != nil {
					return err
				}
				for range resp.Events {
					perWatcher[i] = append(perWatcher[i], time.Since(began))
				}
				if len(perWatcher[i]) >= l.Config.Total {
					return nil
				}
			}
			return ctx.Err()
		})
	}
	err := g.Wait()
	return slices.Concat(perWatcher...), err
}

// grantLeases gives every caller a lease.
func grantLeases(ctx context.Context, l *Load) error {
	l.leases = make([]clientv3.LeaseID, l.Config.Clients)
	return Times(ctx, l.Config.Clients, l.Config.Conns, func(ctx context.Context, w int) error {
		lease, err := l.Client(w).Grant(ctx, LeaseTTL)
		if err == nil {
			l.leases[w] = lease.ID
		}
		return err
	})
}

// runKeepAlive renews a lease per caller as etcd's own benchmark does: each time
// on a stream of its own.
func runKeepAlive(ctx context.Context, l *Load) ([]time.Duration, error) {
	return Each(ctx, l, func(ctx context.Context, w, _ int) error {
		_, err := l.Client(w).KeepAliveOnce(ctx, l.leases[w])
		return err
	})
}
