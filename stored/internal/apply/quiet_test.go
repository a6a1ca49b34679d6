package apply_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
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
