package apply_test

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/read"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

func TestQuietMachineReadsOnlyTheValuesThatARequestNeeds(t *testing.T) {
	for op, needsValue := range map[string]bool{
		`put {key: "a"}`:                          false,
		`put {key: "a" prev_kv: true}`:            true,
		`put {key: "a" ignore_value: true}`:       true,
		`delete_range {key: "a"}`:                 false,
		`delete_range {key: "a" prev_kv: true}`:   true,
		`delete_range {key: "a"}; put {key: "a"}`: false,
	} {
		t.Run(strings.Fields(op)[0], func(t *testing.T) {
			run := func(quiet bool) (sum summary, reads int64, events bool) {
				w := openWorld(t, true, neverSweep)
				var count atomic.Int64
				w.disk.Config.FS = errorfs.Wrap(w.disk.Config.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
					if op.Kind == errorfs.OpFileReadAt {
						count.Add(1)
					}
					return nil
				}))
				w.reload()
				for i := range 3 { // each value fills a segment
					w.do(logpb.Command_PUT, &pb.PutRequest{Key: fmt.Appendf(nil, "%c", 'a'+i), Value: make([]byte, w.disk.Config.SegmentBytes)})
				}
				w.checkpoint()
				w.machine.Quiet = quiet
				count.Store(0)
				effects := w.transact(strings.Split(op, "; ")...)
				reads = count.Load()
				return w.summarize(t, effects.Outcomes), reads, len(effects.Revisions) > 0
			}
			want, reads, _ := run(false)
			if reads == 0 {
				t.Fatalf("%s: an ordinary machine has read no value", op)
			}
			got, reads, events := run(true)
			if (reads > 0) != needsValue || events {
				t.Errorf("%s: a quiet machine has made %d reads; it has built events: %t", op, reads, events)
			}
			compare(t, op, want, got)
		})
	}
}

// A gateway must not be able to tell whether the store that it follows was quiet.
func TestHistoryOfAQuietMachineHasTheEventsOfAnOrdinaryOne(t *testing.T) {
	var compared, omitted int
	for seed := range uint64(16) {
		r := rand.New(rand.NewPCG(seed, 1))
		log := randomLog(r, 300)
		if seed%2 == 0 {
			useV2InLog(log)
		}
		_, ordinary := load(t, rowstoretest.Memory(t).Open(t), true)
		state, quiet := load(t, rowstoretest.Memory(t).Open(t), true)
		quiet.Quiet = true
		heldMax := 2000 << r.IntN(8)
		ordinary.HoldAtMost(heldMax)
		quiet.HoldAtMost(heldMax)
		history := read.NewServer(state, 1<<30, slog.New(slog.DiscardHandler), read.Metrics{})
		for entries := range slices.Chunk(log, 1+r.IntN(10)) {
			response := &consensuspb.DeliverResponse{Epoch: 1, ClusterId: 7, Term: 1, Entries: entries}
			want, err := ordinary.Apply(response)
			must(t, err)
			got, err := quiet.Apply(response)
			must(t, err)
			state.Publish(quiet.View())
			if got.Omitted != nil {
				omitted++
			} else {
				got.Revisions, err = history.Events(t.Context(), got.PrevRevision, quiet.View().Revision)
				must(t, err)
				compared += len(got.Revisions)
			}
			if got.Bytes != want.Bytes || !proto.Equal(changesOf(got), changesOf(want)) {
				t.Fatalf("seed %d: %d bytes: %v\nwant %d bytes: %v", seed, got.Bytes, changesOf(got), want.Bytes, changesOf(want))
			}
		}
	}
	if compared == 0 || omitted == 0 {
		t.Errorf("the logs had %d revisions with events, and %d summaries", compared, omitted)
	}
}

func changesOf(e *apply.Effects) *buspb.Batch {
	if e.Omitted != nil {
		return &buspb.Batch{Omitted: e.Omitted.Summary()}
	}
	return &buspb.Batch{Revisions: e.Revisions}
}
