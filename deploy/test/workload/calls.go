package workload

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/api/v3/version"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	clients = 6
	// groupPauses is how long a group is in use, in pauses between two calls.
	groupPauses = 250
	// lookEvery says of how many calls one is a serializable read.
	lookEvery = 12
	// callWithin is longer than any change of leader.
	callWithin = 15 * time.Second
	// backMax bounds how many revisions a read of the past goes back.
	backMax = 100
)

// load is the clients and what they noted.
type load struct {
	began   time.Time
	clients sync.WaitGroup

	mu      sync.Mutex
	history []porcupine.Operation
	looks   []look
	unknown int
	// clouded groups have a blind call whose outcome is open. Each such call doubles the
	// orders to look at, so these groups get no more: at most one of each client.
	clouded map[group]bool
}

// startCalls lets each client call until ctx ends.
func (w *Workload) startCalls(ctx context.Context, all []*clientv3.Client) {
	w.load = &load{began: time.Now(), clouded: make(map[group]bool)}
	for id, cl := range all {
		w.load.clients.Go(func() {
			u := &user{load: w.load, id: id, conn: cl.ActiveConnection(), r: rand.New(rand.NewPCG(w.config.Seed, uint64(id)))}
			for n := 0; ctx.Err() == nil; n++ {
				g := w.firstGroup() + group(time.Since(u.began)/(groupPauses*w.config.Pause))
				if u.r.IntN(lookEvery) == 0 && !w.config.LinearizableOnly {
					u.look(g)
				} else {
					u.call(u.choose(g, fmt.Sprintf("%d-%d", id, n)))
				}
				_ = clock.Sleep(ctx, w.config.Pause)
			}
		})
	}
}

// user is one of the clients.
type user struct {
	asClientv3 bool // describes the latest call

	*load
	id   int
	conn *grpc.ClientConn
	r    *rand.Rand
	// What it last put and was told, so that its conditions hold now and then.
	values   [keys]string
	revision int64
}

// choose makes a call up. Values are never written twice.
func (u *user) choose(g group, value string) call {
	c := call{group: g, value: value}
	switch n := u.r.IntN(20); {
	case n < 6:
		c.then = []op{u.get()}
	case n < 8:
		c.when, c.then, c.otherwise = u.conditions(), []op{u.get(), u.get()}, []op{u.get()}
	case n < 12:
		c.then = []op{u.put(u.r.IntN(keys))}
	case n < 14:
		c.when, c.then, c.otherwise = u.conditions(), u.writes(), []op{u.get()}
	case n < 16:
		c.when, c.then, c.otherwise = u.conditions(), u.writes(), u.writes()
	case n < 17:
		c.then = []op{{verb: remove, span: u.span()}}
	case n < 19:
		c.then = []op{{verb: grant}}
	default:
		c.then = []op{{verb: revoke}}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if c.blind() && u.clouded[g] {
		c.then = u.writes()
	}
	return c
}

func (u *user) span() span {
	from := u.r.IntN(keys)
	return span{from, from + 1 + u.r.IntN(keys-from)}
}

func (u *user) get() op { return op{verb: get, span: u.span(), limit: u.r.IntN(keys)} }

func (u *user) put(key int) op { return op{verb: put, span: only(key), leased: u.r.IntN(3) == 0} }

// writes puts a key, puts or removes others, and reads, in any order.
func (u *user) writes() []op {
	key := u.r.IntN(keys - 1)
	ops := []op{u.put(key), u.put(key + 1), u.get()}
	if u.r.IntN(3) == 0 {
		ops[1] = op{verb: remove, span: span{key + 1, keys}}
	}
	u.r.Shuffle(len(ops), func(i, j int) { ops[i], ops[j] = ops[j], ops[i] })
	return ops
}

func (u *user) conditions() (all []condition) {
	if u.r.IntN(2) == 0 {
		all = append(all, condition{span: u.span(), revision: u.revision})
	}
	if key := u.r.IntN(keys); u.r.IntN(2) == 0 {
		all = append(all, condition{span: only(key), value: u.values[key]})
	}
	return all
}

// call makes a call and records it. Every second call claims to be clientv3's, which a gateway without a quorum refuses.
func (u *user) call(c call) {
	ctx, cancel := context.WithTimeout(context.Background(), callWithin)
	defer cancel()
	u.asClientv3 = !u.asClientv3
	if u.asClientv3 {
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataClientAPIVersionKey, version.APIVersion)
	}
	began := time.Since(u.began).Nanoseconds()
	a := do(ctx, u.conn, c)
	ended := time.Since(u.began).Nanoseconds()
	u.remember(c, a)
	u.mu.Lock()
	defer u.mu.Unlock()
	if a.outcome == open {
		u.unknown++
		ended = math.MaxInt64 // it may be done at any time
		u.clouded[c.group] = u.clouded[c.group] || c.blind()
	}
	u.history = append(u.history, porcupine.Operation{ClientId: u.id, Input: c, Call: began, Output: a, Return: ended})
}

func (u *user) remember(c call, a answer) {
	u.revision = max(u.revision, a.revision)
	for _, o := range c.then {
		if o.verb == put && a.outcome == succeeded {
			u.values[o.from] = c.value
		}
	}
}

func (u *user) look(g group) {
	ctx, cancel := context.WithTimeout(context.Background(), callWithin)
	defer cancel()
	saw, err := lookAt(ctx, u.conn, g, u.span(), u.r.Int64N(2)*u.r.Int64N(backMax))
	u.mu.Lock()
	defer u.mu.Unlock()
	if err != nil {
		u.unknown++
		return
	}
	u.looks = append(u.looks, saw)
}
