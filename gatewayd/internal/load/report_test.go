package load

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

func get(m *Meter, client, key string, bytes int) {
	m.Observe(&request.Record{Client: client, Request: &pb.RangeRequest{Key: []byte(key)}, ResponseBytes: bytes})
}

// reportOf calls step perSecond times for each simulated second.
func reportOf(order measure, perSecond int, step func(m *Meter, i int)) *gatewaypb.LoadReport {
	var m Meter
	var periods []*gatewaypb.LoadPeriod
	for p := range periodsKept {
		for i := range perSecond {
			step(&m, p*perSecond+i)
		}
		periods = append(periods, &gatewaypb.LoadPeriod{Seconds: 1, Samples: m.take().Samples})
	}
	return summarize(map[string][]*gatewaypb.LoadPeriod{"g": periods}, order, limitDefault)
}

func wantNames(t *testing.T, list []*gatewaypb.Rates, want ...string) {
	t.Helper()
	if !slices.EqualFunc(list, want, func(r *gatewaypb.Rates, name string) bool { return string(r.Name) == name }) {
		t.Fatalf("got %v, want %q", list, want)
	}
}

func wantNear(t *testing.T, got, want, tolerance float64) {
	t.Helper()
	if !(math.Abs(got-want) <= want*(tolerance+1e-9)) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestLowRatesAreExact(t *testing.T) {
	r := reportOf(byRequests, 900, func(m *Meter, i int) { get(m, "h:1", fmt.Sprint("/a/", i%3/2), 10) })
	wantNames(t, r.Keys, "/a/0", "/a/1")
	wantNear(t, r.Keys[0].Requests, 600, 0)
	wantNear(t, r.Keys[1].Bytes, 3000, 0)
}

func TestLatencyCountsReadsAndWritesOfKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Meter
		serve := func(message proto.Message, took time.Duration) {
			_, r := request.Begin(t.Context(), "", "")
			r.Request = message
			time.Sleep(took)
			r.Lap(request.Serve)
			time.Sleep(time.Minute) // a slow client
			r.Lap(request.Send)
			m.Observe(r)
		}
		read := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{}}
		put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{}}
		serve(&pb.RangeRequest{}, time.Second)
		serve(&pb.PutRequest{}, 2*time.Second)
		first := m.take()
		serve(&pb.TxnRequest{Success: []*pb.RequestOp{read, put}}, 4*time.Second)
		serve(&pb.DefragmentRequest{}, time.Hour)
		got := Totals("g", []*gatewaypb.LoadPeriod{first, m.take()}).Latency
		want := &gatewaypb.Latency{Reads: 1, ReadSeconds: 1, Writes: 2, WriteSeconds: 6, ReadBuckets: []int64{80: 1}, WriteBuckets: []int64{84: 1, 88: 1}}
		if !proto.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestFloodLeadsToItsPrefixAndHost(t *testing.T) {
	for prefix, format := range map[string]string{"/registry/events/": "ns%d/e%d", "/app/a/b/c/": "%d-%d", "session:": "%dx%d"} {
		r := reportOf(byRequests, 10_000, func(m *Meter, i int) {
			if i%5 == 0 {
				get(m, "10.0.0.1:7", "/registry/leases/lock", 100)
			} else {
				get(m, fmt.Sprint("[::1]:", i), prefix+fmt.Sprintf(format, i%1000, i), 100)
			}
		})
		wantNames(t, r.Prefixes, prefix, "/registry/leases/")
		wantNames(t, r.Clients, "[::1]:*", "10.0.0.1:7")
		wantNames(t, r.Keys, "/registry/leases/lock") // no key of the flood is hot
		wantNear(t, r.Total.Requests, 10_000, 0)
		wantNear(t, r.Prefixes[0].Requests, 8000, 0.1)
		if got := string(r.Clients[0].BusiestPrefix); got != prefix {
			t.Errorf("the busiest prefix is %q, want %q", got, prefix)
		}
	}
}

func TestEquallyBusyApplicationsAreListed(t *testing.T) {
	r := reportOf(byRequests, 80, func(m *Meter, i int) { get(m, "h:1", fmt.Sprintf("/%d/%d", i%8, i), 10) })
	wantNames(t, r.Prefixes, "/0/", "/1/", "/2/", "/3/", "/4/", "/5/", "/6/", "/7/")
}

func TestSmallRequestsDoNotDisplaceOtherLoad(t *testing.T) {
	step := func(m *Meter, i int) {
		if get(m, "a:1", "/small", 10); i%50_000 == 0 {
			get(m, "b:1", "/large", 1e6)
			Caller{m, &request.Record{Client: "c:1"}}.Events([]byte("/watched"), nil, 1, 0)
		}
	}
	r := reportOf(byBytes, 50_000, step)
	wantNames(t, r.Keys, "/large", "/small")
	wantNear(t, r.Keys[0].Bytes, 1e6, 0)
	wantNear(t, r.Keys[0].Requests, 1, 0)
	wantNames(t, reportOf(byEvents, 50_000, step).Clients, "c:1")
}

func TestRangeCountsForItsCommonPrefix(t *testing.T) {
	for _, c := range [][3]string{{"/p/", "/p0", "/p/"}, {"/p/page/2\x00", "/p0", "/p/"}, {"/p/a", "/p/x", "/p/"}, {"foo", "fop", "foo"}, {"\x00", "\x00", ""}} {
		r := reportOf(byRequests, 1, func(m *Meter, _ int) { Caller{m, &request.Record{}}.Request([]byte(c[0]), []byte(c[1]), 1) })
		wantNames(t, r.Prefixes, c[2])
		wantNames(t, r.Keys)
	}
}

func TestPeriodIsBounded(t *testing.T) {
	var m Meter
	long := strings.Repeat("/\xff", 1<<19)
	r := &request.Record{Client: long, Request: &pb.PutRequest{Key: []byte(long)}}
	r.SetUser(long)
	for r.RequestBytes = range 100 * samplesMax {
		m.Observe(r)
	}
	encoded, err := proto.Marshal(m.take())
	if err != nil || len(encoded) > 512<<10 {
		t.Errorf("%d bytes, %v", len(encoded), err)
	}
}

// BenchmarkObserve includes the encoding of each period.
func BenchmarkObserve(b *testing.B) {
	for _, perSecond := range []int{500, 5000, 30_000, 500_000} {
		b.Run(fmt.Sprint(perSecond, "_per_second"), func(b *testing.B) {
			var m Meter
			r := &request.Record{Client: "10.0.0.1:40000", Request: &pb.RangeRequest{Key: []byte("/registry/pods/default/web-0123456789")}}
			r.SetUser("apiserver")
			b.ReportAllocs()
			for i := 1; b.Loop(); i++ {
				r.ResponseBytes = 100 + i%1024
				if m.Observe(r); i%(perSecond*int(period.Seconds())) == 0 {
					_, _ = proto.Marshal(m.take())
				}
			}
		})
	}
}

func BenchmarkEvents(b *testing.B) {
	c, key := Caller{&Meter{}, &request.Record{}}, []byte("/key")
	for i := 1; b.Loop(); i++ {
		if c.Events(key, nil, 1, 100); i%1_000_000 == 0 {
			c.meter.take()
		}
	}
}

func TestClientThatOnlyWatchesIsListedByRequests(t *testing.T) {
	r := reportOf(byRequests, 10, func(m *Meter, _ int) {
		get(m, "writer:1", "k", 10)
		Caller{m, &request.Record{Client: "few:1"}}.Events([]byte("k"), nil, 1, 10)
		Caller{m, &request.Record{Client: "many:1"}}.Events([]byte("k"), nil, 5, 10)
	})
	wantNames(t, r.Clients, "writer:1", "many:*", "few:*")
}

func TestClientThatOnlyWatchesIsListedBesideMoreWritersThanRows(t *testing.T) {
	r := reportOf(byRequests, 1, func(m *Meter, _ int) {
		for _, host := range "abcdefghijkl" {
			get(m, string(host)+":1", "k", 10)
		}
		Caller{m, &request.Record{Client: "watcher:1"}}.Events([]byte("k"), nil, 5, 10)
	})
	wantNames(t, r.Clients, "a:1", "b:1", "c:1", "d:1", "e:1", "f:1", "g:1", "watcher:*", "h:1", "i:1")
}
