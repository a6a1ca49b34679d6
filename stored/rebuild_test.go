package stored_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
	"github.com/quartet-kv/quartet/stored/offline"
)

var diskEngines = []string{stored.EngineBadger, stored.EnginePebble}

const (
	trialKeys = 4000
	// trialRoundsMax limits the faults of one kind that may be overwritten before they are read.
	trialRoundsMax = 20
)

// trial compares all responses of a store with a model, while the store's index misbehaves.
type trial struct {
	*cluster
	running
	config   stored.Config
	metrics  *prometheus.Registry
	saboteur saboteur
	model    model
	random   *rand.Rand
	// session only proposes. Its outcomes are read from the store under test, which may restart.
	session    *storetest.Session
	valueBytes int
	lease      int64  // the only lease that exists
	earlier    uint64 // rebuilds before the last restart
}

// TestMisbehavingIndex runs one seed for each case, and twenty with -full.
func TestMisbehavingIndex(t *testing.T) {
	if testing.Short() {
		t.Skip("rebuilds the index many times")
	}
	seeds := uint64(1)
	if *full {
		seeds = 20
	}
	for seed := range seeds {
		for i, beyond := range []bool{false, true} {
			kind := diskEngines[(int(seed)+i)%2]
			t.Run(fmt.Sprintf("seed=%d,engine=%s,beyond=%t", seed, kind, beyond), func(t *testing.T) {
				t.Parallel()
				r := &trial{cluster: newCluster(t), config: config(kind, t.TempDir()), random: rand.New(rand.NewPCG(seed, uint64(i))), valueBytes: 20}
				r.config.ScrubInterval = 0 // only requests and their consequences may find a fault
				if beyond {
					r.config.KeyspaceBytes, r.config.MemoryBudget, r.valueBytes = 1<<20, 16<<10, 2000
				}
				r.run()
			})
		}
	}
}

func (r *trial) run() {
	healthy := r.start("healthy", config(stored.EngineMemory, ""))
	r.session = storetest.OpenSession(r.t, r.ctx, r.log, healthy.client, &logpb.SessionOpen{Nonce: []byte("n")})
	r.model = model{revision: 1, compact: 1, versions: map[string][]*mvccpb.KeyValue{}}
	r.open()
	r.replaceLease()
	for i := range trialKeys {
		value := r.value()
		r.model.put(trialKey(i), value, 0)
		r.session.Propose(storetest.Put(trialKey(i), string(value)))
	}
	r.work(60)
	for _, i := range r.random.Perm(len(faultKinds)) {
		for round := 0; !r.detects(faultKinds[i]); round++ {
			if round == trialRoundsMax {
				r.t.Fatalf("%s never caused a rebuild", faultKinds[i])
			}
		}
	}
	r.checkRange("key", "kez", r.model.revision)
	r.sameHash(healthy.client, r.client)
	r.sameRows(healthy.client, r.client)
}

func (r *trial) open() {
	r.metrics = prometheus.NewRegistry()
	r.running = startWith(r.t, r.log, r.config, stored.Deps{Metrics: r.metrics}.WithIndex(r.saboteur.wrap), inprocServer)
}

// rebuilds counts the rebuilds of all processes.
func (r *trial) rebuilds() uint64 { return r.earlier + r.status(r.client).IndexRebuilds }

// detects runs requests during one fault, and reports whether the store has rebuilt its index.
func (r *trial) detects(kind faultKind) bool {
	r.deleteRange()
	r.put()
	r.compact(r.model.revision)
	r.retry("wait for the compaction", func() error {
		_, err := r.client.WaitCompacted(r.ctx, &storepb.WaitCompactedRequest{CompactRevision: r.model.compact})
		return err
	})
	before := r.rebuilds()
	f := r.saboteur.arm(kind, r.random)
	if f == nil {
		r.work(10)
		return false
	}
	// A restart empties the caches, which would otherwise hide most faults in a store that fits them.
	if r.random.IntN(2) == 0 {
		r.restart()
	}
	victim := string(f.victim.Key[1:])
	r.checkRange(victim, "", r.model.revision)
	r.work(30)
	r.checkRange(victim, "", r.model.revision)
	r.checkRange("key", "kez", r.model.compact)
	r.saboteur.active.Store(nil)
	r.restart() // no reader of the fault is left after it
	r.checkRange(victim, "", r.model.revision)
	rebuilds := r.rebuilds() - before
	if rebuilds > 1 || rebuilds == 1 && !f.fired.Load() {
		r.t.Fatalf("%s caused %d rebuilds; it fired: %t", kind, rebuilds, f.fired.Load())
	}
	return rebuilds == 1
}

func (r *trial) restart() {
	r.stop()
	counted := metric(r.t, r.metrics, "quartet_stored_index_rebuilds_total")
	r.earlier += uint64(counted)
	r.open()
}

func metric(t testing.TB, metrics prometheus.Gatherer, name string) float64 {
	t.Helper()
	families, err := metrics.Gather()
	must(t, err)
	for _, f := range families {
		if f.GetName() == name {
			return f.Metric[0].GetCounter().GetValue() + f.Metric[0].GetGauge().GetValue()
		}
	}
	t.Fatalf("there is no metric %s", name)
	return 0
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func trialKey(i int) string { return fmt.Sprintf("key%05d", i) }

func (r *trial) key() string { return trialKey(r.random.IntN(trialKeys)) }

func (r *trial) value() []byte {
	return fmt.Appendf(nil, "%d%s", r.model.revision, strings.Repeat(".", r.valueBytes))
}

// work sends random requests.
func (r *trial) work(requests int) {
	for range requests {
		revision := r.model.compact + r.random.Int64N(r.model.revision-r.model.compact+1)
		switch n, first := r.random.IntN(20), r.random.IntN(trialKeys); {
		case n < 6:
			r.put()
		case n < 10:
			r.compareAndPut()
		case n < 12:
			r.deleteRange()
		case n < 13:
			r.replaceLease()
		case n < 14:
			r.compact(revision)
		case n < 16:
			r.checkRange(trialKey(first), "", r.model.revision)
		case n < 18:
			r.checkRange(trialKey(first), trialKey(first+200), r.model.revision)
		default:
			r.checkRange(trialKey(first), trialKey(first+200), revision)
		}
	}
}

func (r *trial) put() {
	key, value, lease := r.key(), r.value(), r.lease*r.random.Int64N(2)
	r.apply(logpb.Command_PUT, &pb.PutRequest{Key: []byte(key), Value: value, Lease: lease, PrevKv: true}, &pb.PutResponse{PrevKv: r.model.put(key, value, lease)})
}

func (r *trial) compareAndPut() {
	key, value := r.key(), r.value()
	stale := r.random.Int64N(2)
	mod := &pb.Compare_ModRevision{ModRevision: r.model.get(key, r.model.revision).GetModRevision() + stale}
	if stale == 0 {
		r.model.put(key, value, 0)
	}
	// The revision in the outcome shows whether the comparison succeeded.
	r.apply(logpb.Command_TXN, &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte(key), Target: pb.Compare_MOD, TargetUnion: mod}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: value}}}},
	}, nil)
}

func (r *trial) deleteRange() {
	first := r.random.IntN(trialKeys)
	from, to := trialKey(first), trialKey(first+1+r.random.IntN(8))
	deleted := r.model.list(from, to, r.model.revision)
	r.model.remove(deleted)
	r.apply(logpb.Command_DELETE_RANGE, &pb.DeleteRangeRequest{Key: []byte(from), RangeEnd: []byte(to), PrevKv: true},
		&pb.DeleteRangeResponse{Deleted: int64(len(deleted)), PrevKvs: deleted})
}

func (r *trial) replaceLease() {
	if r.lease != 0 {
		r.model.remove(slices.DeleteFunc(r.model.list("key", "kez", r.model.revision), func(kv *mvccpb.KeyValue) bool { return kv.Lease != r.lease }))
		r.apply(logpb.Command_LEASE_REVOKE, &pb.LeaseRevokeRequest{ID: r.lease}, nil)
	}
	r.lease++
	r.apply(logpb.Command_LEASE_GRANT, &pb.LeaseGrantRequest{ID: r.lease, TTL: 60}, nil)
}

func (r *trial) compact(revision int64) {
	if revision > r.model.compact {
		r.model.compact = revision
		r.apply(logpb.Command_COMPACT, &pb.CompactionRequest{Revision: revision}, nil)
	}
}

// retry repeats a call while the store is not ready. Any other error fails the test.
func (r *trial) retry(what string, call func() error) {
	r.t.Helper()
	r.waitUntil("the store can "+what, func() bool {
		err := call()
		if fenced := r.status(r.client).Fenced; fenced != "" || err != nil && !errors.Is(err, errs.ErrNotReady) {
			r.t.Fatalf("%s: %v; fenced: %q", what, err, fenced)
		}
		return err == nil
	})
}

// apply proposes a command that the model has applied. It checks the revision, and the response
// unless want is nil.
func (r *trial) apply(kind logpb.Command_Kind, request, want proto.Message) {
	r.t.Helper()
	seq := r.session.Next
	r.session.Acked = seq - 1
	r.session.Propose(storetest.Command(kind, request))
	var outcome *storepb.Outcome
	r.retry("report an outcome", func() error {
		ctx, cancel := context.WithCancel(r.ctx)
		defer cancel()
		stream, err := r.client.Outcomes(ctx, &storepb.OutcomesRequest{Session: r.session.ID, AfterSeq: seq - 1})
		for err == nil && outcome == nil {
			var batch *storepb.OutcomeBatch
			if batch, err = stream.Recv(); len(batch.GetOutcomes()) > 0 {
				outcome = batch.Outcomes[0]
			}
		}
		return err
	})
	if outcome.Fate == storepb.Outcome_LOST { // the store applied the command and then began a rebuild
		return
	}
	if outcome.Error != "" || outcome.Revision != r.model.revision {
		r.t.Fatalf("%v: revision %d, error %q; want revision %d", kind, outcome.Revision, outcome.Error, r.model.revision)
	}
	if want != nil {
		r.requireEqual(kind.String(), outcome.Body, want)
	}
}

func (r *trial) requireEqual(what string, body []byte, want proto.Message) {
	r.t.Helper()
	got := want.ProtoReflect().New().Interface()
	must(r.t, proto.Unmarshal(body, got))
	if !proto.Equal(got, want) {
		r.t.Fatalf("%s:\n got %.300s\nwant %.300s", what, fmt.Sprint(got), fmt.Sprint(want))
	}
}

// checkRange reads a range, or one key if to is empty.
func (r *trial) checkRange(from, to string, revision int64) {
	r.t.Helper()
	request, err := proto.Marshal(&pb.RangeRequest{Key: []byte(from), RangeEnd: []byte(to), Revision: revision % r.model.revision}) // 0 is the present
	must(r.t, err)
	if to == "" {
		to = from + "\x00"
	}
	kvs := r.model.list(from, to, revision)
	r.retry("read a range", func() error {
		stream, err := r.client.Scan(r.ctx, &storepb.ScanRequest{Range: request, Epoch: storetest.Epoch, MinIndex: uint64(r.log.Last().Index)})
		var body bytes.Buffer
		count, err := sum(stream, err, func(c *storepb.ScanChunk) int {
			body.Write(c.Kvs)
			return int(c.Count)
		})
		if err == nil {
			r.requireEqual(fmt.Sprintf("range from %s at revision %d", from, revision), body.Bytes(), &pb.RangeResponse{Kvs: kvs})
			if count != len(kvs) {
				r.t.Fatalf("the range from %s has the count %d, want %d", from, count, len(kvs))
			}
		}
		return err
	})
}

// TestScrubFindsWhatNobodyReads corrupts a running store that has all keys in memory.
func TestScrubFindsWhatNobodyReads(t *testing.T) {
	begin := func(t *testing.T, deps stored.Deps) (*cluster, running, stored.Config) {
		t.Helper()
		c, cfg := newCluster(t), config(stored.EnginePebble, t.TempDir())
		cfg.ScrubInterval, cfg.RepairsPerDay = 10*time.Millisecond, 0
		r := startWith(t, c.log, cfg, deps, inprocServer)
		s := c.write(r.client)
		_, err := r.client.WaitCompacted(c.ctx, &storepb.WaitCompactedRequest{CompactRevision: 200})
		must(t, err)
		s.Put("after the compaction", "v")
		c.waitSynced(r.client)
		c.waitUntil("a scrub has finished", func() bool { return c.status(r.client).Scrubbed > 0 })
		return c, r, cfg
	}
	t.Run("index", func(t *testing.T) {
		var s saboteur
		metrics := prometheus.NewRegistry()
		c, r, _ := begin(t, stored.Deps{Metrics: metrics}.WithIndex(s.wrap))
		want := c.rows(r.client)
		s.arm(dropRange, rand.New(rand.NewPCG(1, 1)))
		c.waitRebuilt(r.client)
		if !slices.Equal(c.rows(r.client), want) {
			t.Error("the rebuild has changed the rows")
		}
		for _, name := range []string{"index_rebuilds_total", "scrubbed_bytes_total", "scrub_timestamp_seconds"} {
			if metric(t, metrics, "quartet_stored_"+name) == 0 {
				t.Errorf("%s is 0", name)
			}
		}
	})
	t.Run("BLOCKS", func(t *testing.T) {
		c, r, cfg := begin(t, stored.Deps{})
		damage(t, filepath.Join(cfg.DataDir, cfg.Engine, "BLOCKS"))
		c.waitRebuilt(r.client)
	})
	t.Run("segment", func(t *testing.T) {
		c, r, cfg := begin(t, stored.Deps{})
		damage(t, filepath.Join(cfg.DataDir, cfg.Engine, "segments", "*.seg"))
		c.waitUntil("the store is fenced", func() bool { return strings.Contains(c.status(r.client).Fenced, "scrub") })
	})
}

// stoppedStore returns the configuration of a stopped store, and a running one with the same state.
func stoppedStore(t *testing.T, kind string) (*cluster, stored.Config, running) {
	t.Helper()
	c, cfg := newCluster(t), config(kind, t.TempDir())
	witness, r := c.start("witness", config(stored.EngineMemory, "")), c.start("store", cfg)
	c.write(witness.client)
	c.revision(r.client)
	r.stop()
	return c, cfg, witness
}

func TestVerifyAndRebuild(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	for _, kind := range diskEngines {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			c, cfg, witness := stoppedStore(t, kind)
			dir := filepath.Join(cfg.DataDir, kind)
			want, err := offline.Verify(cfg.DataDir, kind, log, nil)
			must(t, err)
			for name, corrupt := range map[string]func(){
				"corrupt tables": func() { damage(t, filepath.Join(dir, "index", "*.sst")) },
				"corrupt BLOCKS": func() { damage(t, filepath.Join(dir, "BLOCKS")) },
				"no index":       func() { must(t, os.RemoveAll(filepath.Join(dir, "index"))) },
			} {
				_, err := offline.Verify(cfg.DataDir, kind, log, nil) // Pebble turns its log into a table when it opens
				must(t, err)
				corrupt()
				if _, err := offline.Verify(cfg.DataDir, kind, log, nil); !errors.Is(err, rowstore.ErrIndex) || !strings.Contains(err.Error(), "quartet store rebuild") {
					t.Errorf("%s: Verify returns %v", name, err)
				}
				if got, err := offline.Rebuild(cfg.DataDir, kind, log, nil); err != nil || got != want {
					t.Fatalf("%s: Rebuild returns %+v, %v; want %+v", name, got, err, want)
				}
			}
			r := c.start("store", cfg)
			if _, err := offline.Rebuild(cfg.DataDir, kind, log, nil); err == nil {
				t.Error("Rebuild accepts a store that runs")
			}
			c.sameRows(witness.client, r.client)
			r.stop()

			damage(t, filepath.Join(dir, "segments", "*.seg"))
			_, verified := offline.Verify(cfg.DataDir, kind, log, nil)
			_, converted := offline.Convert(cfg.DataDir, kind, otherEngine(kind), log, nil)
			_, rebuilt := offline.Rebuild(cfg.DataDir, kind, log, nil)
			for tool, err := range map[string]error{"Verify": verified, "Convert": converted, "Rebuild": rebuilt} {
				if !errors.Is(err, engine.ErrCorrupt) {
					t.Errorf("with a corrupt segment, %s returns %v", tool, err)
				}
			}
		})
	}
}

func otherEngine(kind string) string { return diskEngines[1-slices.Index(diskEngines, kind)] }
