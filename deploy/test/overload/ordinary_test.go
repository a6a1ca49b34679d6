package overload

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// pauseTime is longer than the time after which a server that is short of memory disconnects a client.
const pauseTime = 8 * time.Second

// ordinaryShapes are a connection for each client, and a TLS proxy that has one connection for all of them.
var ordinaryShapes = []shape{{name: "direct", many: true}, {name: "proxy", proxy: true}}

// ordinaryTable returns loads that a server without any protection serves within two thirds of its container. Each row has
// the number of clients of a member: those that connect directly, and those behind the proxy.
func ordinaryTable() []ordinaryRow {
	return []ordinaryRow{
		{"agents", "member/direct", 1700, 600, agents},
		{"watch-streams", "member/proxy", 2400, 1400, func(n int) load { return watchersOfOnePut(n, 100, 0) }},
		{"paused-watchers", "gateway/direct", 1000, 500, func(n int) load { return watchersOfOnePut(n, 500e3, pauseTime) }},
		{"paused-range-streams", "gateway/proxy", 12, 14, pausedRangeStreams},
		{"watchers", "full-member/direct", 100, 100, func(n int) load { return idleWatchers(n, 900) }},
		{"locks", "full-member/proxy", 700, 600, func(n int) load { return contenders(n, lockRequest) }},
		{"small-puts", "full-gateway/direct", 1400, 1400, func(n int) load { return repeated(n, 10, 0, smallPut) }},
		{"updates", "full-gateway/proxy", 500, 500, func(n int) load {
			return repeated(n, 10, 0, put.with(&pb.PutRequest{Key: []byte("object"), Value: value(8e3), PrevKv: true}))
		}},
		{"uploads", "member/direct", 20, 20, func(n int) load { return repeated(n, 5, 0, putOf(1e6)) }},
		{"lists", "member/proxy", 20, 20, func(n int) load { return repeated(n, 5, 50, get.with(listAll)) }},
	}
}

type ordinaryRow struct {
	name, sample    string
	direct, proxied int
	load            func(clients int) load
}

func TestOrdinaryLoads(t *testing.T) {
	tier.Overload.Require(t)
	t.Parallel()
	binaries := harness.NewBinaries(t.TempDir())
	var cells []cell
	for _, tg := range targets {
		for _, sh := range ordinaryShapes {
			cells = append(cells, cell{tg, sh})
		}
	}
	for _, o := range ordinaryTable() {
		runCells(t, o.name, o.sample, cells, func(t *testing.T, c cell) {
			clients := o.direct
			if c.shape.proxy {
				clients = o.proxied
			}
			if c.target.full { // the caches take a part of the two thirds
				clients /= 2
			}
			newRun(t, binaries, row{loads: []load{o.load(clients)}, ordinary: true}, c.target, c.shape).execute()
		})
	}
	t.Run("agents/up-split/direct", func(t *testing.T) {
		t.Parallel()
		newRun(t, binaries, row{loads: []load{agents(1700)}, ordinary: true}, splitTarget, ordinaryShapes[0]).execute()
	})
}

// agents is clients that each hold a lease, watch a key, and renew the lease once all others have arrived.
func agents(clients int) load {
	return load{calls: clients, finishEvery: 1, prepare: func(*run) action {
		return func(c *caller) error {
			var lease pb.LeaseGrantResponse
			err := call(c.ctx, c.client, leaseGrant.with(&pb.LeaseGrantRequest{TTL: 600}), &lease)
			if err != nil {
				return err
			}
			renewal := keepAlive.with(&pb.LeaseKeepAliveRequest{ID: lease.ID})
			for _, req := range []request{renewal, watch.with(create([]byte("config"), 0))} {
				receive, err := c.open(c.ctx, req)
				if err == nil {
					err = receive(nil)
				}
				if err != nil {
					return err
				}
				c.progress.Add(1)
			}
			err = c.freeze()
			if err != nil {
				return err
			}
			return c.call(renewal)
		}
	}}
}

// watchersOfOnePut is streams that watch one key, and read nothing for some time after it gets a value of the given size. The
// watcher of another key must get an equally large event before they read.
func watchersOfOnePut(clients, size int, paused time.Duration) load {
	return load{calls: clients, finishEvery: 1, prepare: func(r *run) action {
		first := r.revision() + 1
		r.during = append(r.during, func() {
			for _, key := range []string{"config", "other"} {
				check(r.t, call(r.ctx, r.admin, put.with(&pb.PutRequest{Key: []byte(key), Value: value(size)}), nil))
			}
			ctx, cancel := context.WithTimeout(r.ctx, patience)
			defer cancel()
			thaw := make(chan struct{})
			close(thaw)
			fast := &caller{run: r, client: r.admin, ctx: ctx, thaw: thaw}
			check(r.t, fast.follow([]byte("other"), first, 0, 1))
			pause(r.ctx, paused)
		})
		return func(c *caller) error { return c.follow([]byte("config"), first, 0, 1) }
	}}
}

// pausedRangeStreams is clients that each list 8 MB, and pause after the first chunk.
func pausedRangeStreams(clients int) load {
	return load{calls: clients, finishEvery: 1, prepare: func(r *run) action {
		r.fillData(80)
		r.during = append(r.during, func() { pause(r.ctx, pauseTime) })
		return func(c *caller) error {
			receive, err := c.open(c.ctx, rangeStream.with(listAll))
			if err == nil {
				err = c.freeze()
			}
			for err == nil {
				err = receive(nil)
				c.progress.Add(1)
			}
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
	}}
}

// repeated is clients that each make a request several times. The store has the given number of keys of 100 KB.
func repeated(clients, times, keys int, req request) load {
	return load{calls: clients, finishEvery: 1, prepare: func(r *run) action {
		r.fillData(keys)
		return func(c *caller) error {
			for range times {
				err := c.call(req)
				if err != nil {
					return err
				}
				c.progress.Add(1)
			}
			return nil
		}
	}}
}

// fillCaches writes as many keys as a member keeps in order, and reads more values than the caches of a store and a gateway hold.
func (r *run) fillCaches() {
	const values = 32_000
	if r.target.process != "gatewayd" {
		r.fillInTxns("ordered", 180_000, 1)
	}
	r.fillInTxns("cached", values, 1000)
	for i := range 2 * values / 100 { // a gateway caches a range when it is read again
		first := i / 2 * 100
		page := &pb.RangeRequest{Key: fmt.Appendf(nil, "cached/%035d", first), RangeEnd: fmt.Appendf(nil, "cached/%035d", first+100)}
		check(r.t, call(r.ctx, r.admin, get.with(page), nil))
	}
}

// fillInTxns writes many keys of about 40 bytes, with values of the given size.
func (r *run) fillInTxns(prefix string, keys, size int) {
	const perTxn = 128
	data := value(size)
	r.fill(keys/perTxn, perTxn*size, func(i int) request {
		var req pb.TxnRequest
		for j := range perTxn {
			op := &pb.PutRequest{Key: fmt.Appendf(nil, "%s/%035d", prefix, i*perTxn+j), Value: data}
			req.Success = append(req.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: op}})
		}
		return txn.with(&req)
	})
}

// checkUntouched fails unless the server has refused and disconnected nobody. A client can hide both by trying again.
func (r *run) checkUntouched() {
	c := r.newJSONClient().(jsonClient)
	req, err := http.NewRequestWithContext(r.ctx, http.MethodGet, c.url+"/metrics", nil)
	check(r.t, err)
	response, err := c.RoundTrip(req)
	check(r.t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	check(r.t, err)
	refusals := regexp.MustCompile(`(?m)^quartet_gatewayd_client_memory_refusals_total\S* [1-9].*`).Find(text)
	if refusals != nil {
		r.t.Errorf("the server reports %s:\n%.4000s", refusals, regexp.MustCompile(`(?m)^.*(refusing|closed a client).*\n`).FindString(r.Log(r.target.process)))
	}
}
