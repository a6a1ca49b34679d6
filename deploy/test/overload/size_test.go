package overload

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

var (
	names        = &pb.RangeRequest{Key: listAll.Key, RangeEnd: listAll.RangeEnd, KeysOnly: true}
	namesByValue = &pb.RangeRequest{Key: listAll.Key, RangeEnd: listAll.RangeEnd, KeysOnly: true, SortTarget: pb.RangeRequest_VALUE}
	deleteAll    = method{name: pb.KV_DeleteRange_FullMethodName, route: "/v3/kv/deleterange"}.with(
		&pb.DeleteRangeRequest{Key: listAll.Key, RangeEnd: listAll.RangeEnd, PrevKv: true})
	putAndList = txn.with(&pb.TxnRequest{Success: []*pb.RequestOp{
		{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("small")}}},
		{Request: &pb.RequestOp_RequestRange{RequestRange: listAll}},
	}})
	millionKeys = smallValues(1e6)
)

// TestLargeLists has lists that the server must serve, without any refusal.
func TestLargeLists(t *testing.T) {
	tier.Overload.Require(t)
	t.Parallel()
	binaries := harness.NewBinaries(t.TempDir())
	moreKeysThanTheKeyspaceHolds := func(r *run) {
		r.fillInTxns("other", 20_000, 1)
		largeValues(220)(r)
	}
	for _, l := range []struct {
		name, sample, only, env string
		load                    load
	}{
		{
			name: "names-of-large-values", sample: "member/grpc-conns", env: "QUARTET_MEMBER_KEYSPACE_BYTES=1MiB",
			load: reads(6, moreKeysThanTheKeyspaceHolds, get.with(names)),
		},
		{name: "newest-of-a-million", sample: "member/json-conns", load: reads(6, millionKeys, get.with(newest(10)))},
		{name: "list-of-most-memory", sample: "member/grpc-conns", only: "grpc-conns", load: reads(3, largeValues(65), get.with(listAll))},
		{name: "json-list-of-most-memory", sample: "gateway/json-conns", only: "json-conns", load: reads(3, largeValues(19), get.with(listAll))},
		{name: "sort-of-much-memory", sample: "member/grpc-conns", only: "grpc-conns", load: reads(3, largeValues(40), get.with(newest(0)))},
		{name: "txn-of-much-memory", sample: "gateway/grpc-conns", only: "grpc-conns", load: reads(3, largeValues(25), inTxn(listAll))},
		{name: "lists-at-a-slow-server", sample: "member/grpc-conns", only: "grpc-conns", load: slowly(reads(12, largeValues(28), get.with(listAll)))},
	} {
		var cells []cell
		for _, tg := range targets {
			for _, sh := range shapes {
				if !tg.full && sh.many && !sh.socket && (l.only == "" || l.only == sh.name) {
					cells = append(cells, cell{tg, sh})
				}
			}
		}
		runCells(t, l.name, l.sample, cells, func(t *testing.T, c cell) {
			newRun(t, binaries, row{loads: []load{l.load}, env: l.env, ordinary: true}, c.target, c.shape).execute()
		})
	}
}

func TestOversizedInitialKeys(t *testing.T) {
	tier.Overload.Require(t)
	t.Parallel()
	dir := t.TempDir()
	program, err := harness.NewBinaries(dir).Of(t.Context(), harness.Compact)
	check(t, err)
	var keys []byte
	for i := range 600_000 {
		keys = fmt.Appendf(keys, "/registry/pods/%028d: vvvvvvvvvv\n", i)
	}
	file := filepath.Join(dir, "keys.yaml")
	check(t, os.WriteFile(file, keys, 0o600))
	port, err := ports.Free(2)
	check(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	group := newCgroup(t, targets[0].limit)
	output, err := exec.CommandContext(ctx, "sh", group.command(program, "member", "--data-dir="+filepath.Join(dir, "data"), "--initial-keys="+file,
		"--listen-client-urls=http://"+ports.Loopback(port), "--listen-peer-urls=http://"+ports.Loopback(port+1))...).CombinedOutput()
	if group.oomKills() > 0 || !bytes.Contains(output, []byte("--initial-keys")) {
		t.Errorf("the member has ended with %v:\n%s", err, output)
	}
}

// reads is a request of several clients, after data has written the keys.
func reads(clients int, data func(*run), req request) load {
	return load{calls: clients, finishEvery: 1, prepare: func(r *run) action {
		data(r)
		return func(c *caller) error { return c.call(req) }
	}}
}

// slowly lets the server run for only a twentieth of the time, during the first part of a load.
func slowly(l load) load {
	const rounds, running, frozen = 40, 25 * time.Millisecond, 475 * time.Millisecond
	prepare := l.prepare
	l.prepare = func(r *run) action {
		act := prepare(r)
		done := make(chan struct{})
		go func() {
			defer close(done)
			for range rounds {
				_ = r.Pause(r.target.process) // the run reports a dead server
				pause(r.ctx, frozen)
				_ = r.Resume(r.target.process)
				pause(r.ctx, running)
			}
		}()
		r.closers = append(r.closers, func() { <-done })
		return act
	}
	return l
}

func newest(limit int64) *pb.RangeRequest {
	return &pb.RangeRequest{
		Key: listAll.Key, RangeEnd: listAll.RangeEnd, SortTarget: pb.RangeRequest_MOD, SortOrder: pb.RangeRequest_DESCEND, Limit: limit,
	}
}

func inTxn(r *pb.RangeRequest) request {
	return txn.with(&pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: r}}}})
}

// largeValues writes keys of 100 KB that add up to a part of the server's container.
func largeValues(percent int) func(*run) {
	return func(r *run) { r.fillData(r.target.limit / 100 * percent / 100e3) }
}

func smallValues(keys int) func(*run) {
	return func(r *run) { r.fillInTxns("data", keys, 10) }
}
