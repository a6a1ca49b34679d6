package read

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply/applytest"
)

func numberedKey(i int) []byte { return fmt.Appendf(nil, "n%04d", i) }

func putRandom(s *applytest.Store, random *rand.ChaCha8, key []byte, size int) []byte {
	value := make([]byte, size)
	_, _ = random.Read(value) // it never fails
	s.Apply(storetest.Command(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: key, Value: value}))
	return value
}

func evaluateRequest(t *testing.T, server *Server, r *etcdserverpb.RangeRequest) *storepb.ReadResult {
	body, err := proto.Marshal(r)
	must(t, err)
	return server.evaluate(t.Context(), &storepb.ReadRequest{Kind: storepb.ReadRequest_RANGE, Body: body})
}

func TestLargePageIsRecognizedWithoutFileReads(t *testing.T) {
	s, reads := withLargeValues(t)
	random := rand.NewChaCha8([32]byte{})
	for i := range 300 {
		putRandom(s, random, numberedKey(i), 2<<10)
	}
	s.Checkpoint()
	server := NewServer(s.State, 1<<30, nil, Metrics{Ranges: prometheus.NewCounter(prometheus.CounterOpts{})})
	for _, r := range []*etcdserverpb.RangeRequest{{}, {Limit: 200}, {Limit: 200, Revision: s.View().Revision - 1}} {
		r.Key = []byte("n")
		r.RangeEnd = []byte("o")
		reads.Store(0)
		result := evaluateRequest(t, server, r)
		if !result.Large || reads.Load() != 0 {
			t.Errorf("%v: Large = %t after %d file reads", r, result.Large, reads.Load())
		}
	}
}

// The estimate and the recycled rows must change no result. The reference reads without either.
func TestSmallRangesEqualAPlainEvaluation(t *testing.T) {
	const keys = 150
	s, _ := withLargeValues(t)
	source := rand.NewChaCha8([32]byte{1})
	random := rand.New(source)
	first := s.View().Revision
	for range 3 * keys {
		putRandom(s, source, numberedKey(random.IntN(keys)), []int{0, 100, 1500, 3000, 9000, 70_000}[random.IntN(11)/2])
	}
	s.Apply(storetest.Delete("n0050", "n0060"))
	s.Checkpoint()
	server := NewServer(s.State, 1<<30, nil, Metrics{Ranges: prometheus.NewCounter(prometheus.CounterOpts{})})
	large := map[bool]int{}
	for range 500 {
		r := &etcdserverpb.RangeRequest{Key: numberedKey(random.IntN(keys)), Limit: random.Int64N(70) - 1, KeysOnly: random.IntN(10) == 0}
		if random.IntN(5) > 0 {
			r.RangeEnd = numberedKey(random.IntN(2 * keys))
		}
		if random.IntN(3) == 0 {
			r.Revision = first + random.Int64N(3*keys)
		}
		want, err := kv.Range(s.At(r.Revision), r, kv.Limits{Bytes: SmallBytesMax})
		must(t, err)
		got := evaluateRequest(t, server, r)
		large[got.Large]++
		if got.Error != "" || got.Large != want.Large || (!got.Large && !bytes.Equal(got.Body, want.AppendBody(nil))) {
			t.Fatalf("%v: Large = %t, want %t; the body has %d bytes; error %q", r, got.Large, want.Large, len(got.Body), got.Error)
		}
	}
	if large[true] == 0 || large[false] == 0 {
		t.Errorf("the results are all of one kind: %v", large)
	}
}

// A reader of segments is reused up to some size of its buffers. Values of each size must outlive later reads.
func TestValuesOfAllSizesOutliveLaterReads(t *testing.T) {
	s, _ := withLargeValues(t)
	random := rand.NewChaCha8([32]byte{2})
	var written, read [][]byte
	for size := 2 << 10; size < 200<<10; size += size / 8 {
		for range 3 {
			written = append(written, putRandom(s, random, numberedKey(len(written)), size))
		}
	}
	s.Checkpoint()
	for i := range written {
		it, err := s.At(0).Get(numberedKey(i))
		must(t, err)
		read = append(read, it.Value)
	}
	for i := range written {
		if !bytes.Equal(read[i], written[i]) {
			t.Errorf("a later read has changed a value of %d bytes", len(written[i]))
		}
	}
}

func TestEstimateCountsCachedValues(t *testing.T) {
	const keys = 320
	const cachedBytes = 1000
	const unreadBytes = 1100
	s, _ := withLargeValues(t)
	random := rand.NewChaCha8([32]byte{3})
	for i := range keys {
		size := cachedBytes
		if i%16 == 0 {
			size = unreadBytes
		}
		putRandom(s, random, numberedKey(i), size)
	}
	for i := range keys {
		_, err := s.At(0).Get(numberedKey(i))
		must(t, err)
	}
	got := s.UnreadSize(&etcdserverpb.RangeRequest{Key: []byte("n"), RangeEnd: []byte("o")}, 10*cachedBytes)
	if got.Rows == 0 || got.Rows > 3*unreadBytes || got.Response <= 10*cachedBytes {
		t.Errorf("the estimate %+v has not ended after the first chunk, which has two unread values", got)
	}
}
