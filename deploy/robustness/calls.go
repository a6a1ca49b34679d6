package robustness

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	prefix  = "robust/"
	clients = 6
	// keys are in use at a time; others take their place every keysLast, so that
	// a call without an answer stands beside few others.
	keys     = 3
	keysLast = time.Second
	// callWithin is longer than any change of leader.
	callWithin = 15 * time.Second
	callPause  = 4 * time.Millisecond
	// backMax bounds how many revisions a read of the past goes back.
	backMax = 100
)

// load is the clients and what they noted.
type load struct {
	began   time.Time
	clients sync.WaitGroup

	mu      sync.Mutex
	history []porcupine.Operation
	reads   []call // serializable ones, which no order of calls binds
	unknown int
}

// client is one that prefers the nth endpoint and knows the others.
func client(c *scene, n int) (*clientv3.Client, error) {
	eps := c.Endpoints()
	first := n % len(eps)
	return clientv3.New(clientv3.Config{Endpoints: slices.Concat(eps[first:], eps[:first]), MaxUnaryRetries: 1, Logger: zap.NewNop()})
}

// startCalls lets clients call until ctx ends.
func startCalls(ctx context.Context, c *scene, seed uint64) (*load, error) {
	l := &load{began: time.Now()}
	for id := range clients {
		cl, err := client(c, id)
		if err != nil {
			return nil, err
		}
		l.clients.Go(func() {
			defer cl.Close()
			r := rand.New(rand.NewPCG(seed, uint64(id)))
			for n := 0; ctx.Err() == nil; n++ {
				l.call(cl, id, l.choose(r, fmt.Sprintf("%d-%d", id, n)))
				select {
				case <-time.After(callPause):
				case <-ctx.Done():
				}
			}
		})
	}
	return l, nil
}

// choose makes a call up. Values are never written twice.
func (l *load) choose(r *rand.Rand, value string) call {
	c := call{key: fmt.Sprintf(prefix+"%d/%d", time.Since(l.began)/keysLast, r.IntN(keys))}
	switch n := r.IntN(12); {
	case n < 1:
		c.kind, c.also = get, c.key+"/twin"
	case n < 5:
		c.kind = get
	case n < 6:
		c.kind, c.back = look, r.Int64N(2)*r.Int64N(backMax)
	case n < 9:
		c.kind, c.value = put, value
	case n < 10:
		c.kind, c.value, c.also = put, value, c.key+"/twin"
	case n < 11:
		c.kind, c.value, c.expect = swap, value, l.lastValue(c.key)
	default:
		c.kind = remove
	}
	return c
}

// lastValue is what a key was last seen to have.
func (l *load) lastValue(key string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, op := range slices.Backward(l.history[max(0, len(l.history)-64):]) {
		if c, a := op.Input.(call), op.Output.(answer); c.key == key && a.known {
			switch c.kind {
			case get:
				return a.value
			case put:
				return c.value
			}
		}
	}
	return ""
}

func (l *load) call(cl *clientv3.Client, id int, c call) {
	ctx, cancel := context.WithTimeout(context.Background(), callWithin)
	defer cancel()
	began := time.Since(l.began).Nanoseconds()
	a, err := do(ctx, cl, c)
	ended := time.Since(l.began).Nanoseconds()
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.unknown++
		if c.kind == get || c.kind == look {
			return // it says nothing
		}
		a, ended = answer{}, math.MaxInt64 // it may be done at any time
	}
	if c.kind == look {
		c.saw = a
		l.reads = append(l.reads, c)
		return
	}
	l.history = append(l.history, porcupine.Operation{ClientId: id, Input: c, Call: began, Output: a, Return: ended})
	if c.also != "" {
		c.key = c.also
		if a.also != nil {
			a = *a.also
		}
		l.history = append(l.history, porcupine.Operation{ClientId: id, Input: c, Call: began, Output: a, Return: ended})
	}
}

func do(ctx context.Context, cl *clientv3.Client, c call) (answer, error) {
	switch c.kind {
	case get, look:
		return read(ctx, cl, c)
	case put:
		puts := []clientv3.Op{clientv3.OpPut(c.key, c.value)}
		if c.also != "" {
			puts = append(puts, clientv3.OpPut(c.also, c.value))
		}
		resp, err := cl.Txn(ctx).Then(puts...).Commit()
		if err != nil {
			return answer{}, err
		}
		return answer{known: true, done: true, revision: resp.Header.Revision}, nil
	case swap:
		compare := clientv3.Compare(clientv3.Value(c.key), "=", c.expect)
		if c.expect == "" {
			compare = clientv3.Compare(clientv3.CreateRevision(c.key), "=", 0)
		}
		resp, err := cl.Txn(ctx).If(compare).Then(clientv3.OpPut(c.key, c.value)).Commit()
		if err != nil {
			return answer{}, err
		}
		return answer{known: true, done: resp.Succeeded, revision: resp.Header.Revision}, nil
	default:
		resp, err := cl.Delete(ctx, c.key)
		if err != nil {
			return answer{}, err
		}
		return answer{known: true, done: resp.Deleted > 0, revision: resp.Header.Revision}, nil
	}
}

func read(ctx context.Context, cl *clientv3.Client, c call) (answer, error) {
	if c.also != "" {
		resp, err := cl.Txn(ctx).Then(clientv3.OpGet(c.key), clientv3.OpGet(c.also)).Commit()
		if err != nil {
			return answer{}, err
		}
		a := saw(resp.Responses[0].GetResponseRange().Kvs, resp.Header.Revision)
		also := saw(resp.Responses[1].GetResponseRange().Kvs, resp.Header.Revision)
		a.also = &also
		return a, nil
	}
	var how []clientv3.OpOption
	if c.kind == look {
		how = append(how, clientv3.WithSerializable())
	}
	resp, err := cl.Get(ctx, c.key, how...)
	if err != nil {
		return answer{}, err
	}
	if at := resp.Header.Revision - c.back; c.back > 0 && at > 0 {
		// It may be compacted, or in the future of the gateway that is asked next.
		if past, err := cl.Get(ctx, c.key, append(how, clientv3.WithRev(at))...); err == nil {
			return saw(past.Kvs, at), nil
		}
	}
	return saw(resp.Kvs, resp.Header.Revision), nil
}

// saw is what a read of one key found at a revision.
func saw(kvs []*mvccpb.KeyValue, revision int64) answer {
	a := answer{known: true, at: revision}
	if len(kvs) > 0 {
		a.value, a.revision = string(kvs[0].Value), kvs[0].ModRevision
	}
	return a
}
