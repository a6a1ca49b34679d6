package transport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/goleak"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/inproc"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// inbox is a Receiver that keeps what it gets.
type inbox struct {
	batches     chan received
	unreachable chan uint64
	expelled    chan error
}

type received struct {
	from     uint64
	messages []*raftpb.Message
	report   *peerpb.Report
}

func newInbox() *inbox {
	return &inbox{batches: make(chan received), unreachable: make(chan uint64, 1000), expelled: make(chan error, 1000)}
}

func (b *inbox) Receive(ctx context.Context, from uint64, m []*raftpb.Message, r *peerpb.Report) error {
	select {
	case b.batches <- received{from, m, r}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (b *inbox) Unreachable(peer uint64) {
	select {
	case b.unreachable <- peer:
	default:
	}
}

func (b *inbox) Down(uint64) {}

func (b *inbox) Expelled(err error) { b.expelled <- err }

// newTransport is member self's, who knows members 1 and 2 at m1 and m2, and that
// 4 was removed.
func newTransport(self uint64, d dial.Dialer) *Transport {
	vec := func(name string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name}, []string{"of"})
	}
	t := New(membership.Identity{Cluster: 9, Member: self, Epoch: 2, Log: 11 * self}, d, slog.New(slog.DiscardHandler),
		Metrics{
			Sent: vec("s"), Dropped: vec("d"), SentBytes: vec("b"), To: vec("t"), From: vec("f"), Failures: vec("x"),
			RoundTrip: prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "r"}, []string{"of"}), LostHeartbeats: prometheus.NewCounter(prometheus.CounterOpts{Name: "l"}),
			Active: prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "a"}, []string{"local", "remote"}),
		})
	t.SetMembers(membership.State{
		Members: membership.List{{Id: 1, PeerUrls: []string{"m1"}}, {Id: 2, PeerUrls: []string{"m2"}, Log: 22}},
		Removed: []uint64{4}, History: 5,
	}, &consensuspb.Member{Id: self, PeerUrls: []string{fmt.Sprint("m", self)}, Log: 11 * self})
	return t
}

// pair is members 1 and 2 on a fabric.
func pair(t *testing.T) (one *Transport, two *inbox) {
	f := inproc.NewFabric()
	one = newTransport(1, f)
	other := newTransport(2, f)
	two = newInbox()
	one.Bind(newInbox())
	other.Bind(two)
	server := f.Server("m2")
	peerpb.RegisterPeerServer(server, other.Server())
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- one.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		<-ended
		server.Stop()
	})
	return one, two
}

func message(typ raftpb.MessageType, index uint64, entries ...*raftpb.Entry) *raftpb.Message {
	return &raftpb.Message{Type: typ.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(1)), Index: new(index), Entries: entries}
}

func TestMessagesOfAClassArriveInOrder(t *testing.T) {
	one, two := pair(t)
	for range 2 { // a greeting by each stream
		if b := <-two.batches; b.from != 1 || len(b.messages) != 0 {
			t.Fatalf("greeted by %d with %d messages", b.from, len(b.messages))
		}
	}
	waitOpen(t, one.roster.Load().peers[2])
	one.SetReport(&peerpb.Report{Applied: 5, Lineage: &logpb.Lineage{Last: 1}})
	const n = 1000
	go func() {
		for i := range uint64(n) {
			one.Send([]*raftpb.Message{message(raftpb.MsgApp, i, &raftpb.Entry{Data: make([]byte, 4<<10)}), message(raftpb.MsgHeartbeat, i)})
		}
	}()
	var appends, beats uint64
	for appends < n || beats < n {
		b := <-two.batches
		for _, m := range b.messages {
			next := &appends
			if m.GetType() == raftpb.MsgHeartbeat {
				next = &beats
				if b.report.GetApplied() != 5 {
					t.Errorf("a heartbeat with the report %v", b.report)
				}
			}
			if first := b.messages[0].GetIndex() == 0; first != (b.report.GetLineage() != nil) {
				t.Errorf("%v %d with the report %v", m.GetType(), m.GetIndex(), b.report)
			}
			if m.GetIndex() != *next {
				t.Fatalf("%v %d where %d was due", m.GetType(), m.GetIndex(), *next)
			}
			*next++
		}
	}
}

func waitOpen(t *testing.T, p *peer) {
	t.Helper()
	deadline := time.Now().Add(10 * time.Second)
	for _, box := range []*outbox{p.control, p.bulk} {
		for open := false; !open; {
			box.mu.Lock()
			open = box.mu.open
			box.mu.Unlock()
			if time.Now().After(deadline) {
				t.Fatal("no stream")
			}
		}
	}
}

func TestFullOutboxDropsAndSaysSo(t *testing.T) {
	// A receiver that does not take anything.
	one, _ := pair(t)
	waitOpen(t, one.roster.Load().peers[2])
	big := make([]byte, 1<<20)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for range 1000 {
			one.Send([]*raftpb.Message{message(raftpb.MsgApp, 1, &raftpb.Entry{Data: big})})
		}
	}()
	select {
	case <-ended:
	case <-time.After(10 * time.Second):
		t.Fatal("Send waits for the network")
	}
	if peer := <-one.receiver.(*inbox).unreachable; peer != 2 {
		t.Errorf("%d is unreachable", peer)
	}
	one.roster.Load().peers[2].bulk.mu.Lock()
	defer one.roster.Load().peers[2].bulk.mu.Unlock()
	if held := one.roster.Load().peers[2].bulk.mu.bytes; held > outboxBytesMax {
		t.Errorf("%d bytes are queued", held)
	}
}

func TestStrangersAreRefused(t *testing.T) {
	one := newTransport(1, inproc.NewFabric())
	forged := message(raftpb.MsgHeartbeat, 1)
	forged.From = new(uint64(3))
	encoded, err := proto.Marshal(forged)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		batch *peerpb.Messages
		want  codes.Code
	}{
		"another cluster":  {&peerpb.Messages{ClusterId: 8, From: 2, To: 1}, codes.FailedPrecondition},
		"another member":   {&peerpb.Messages{ClusterId: 9, From: 2, To: 3}, codes.FailedPrecondition},
		"no member":        {&peerpb.Messages{ClusterId: 9, From: 3, To: 1}, codes.PermissionDenied},
		"forged":           {&peerpb.Messages{ClusterId: 9, From: 2, To: 1, Messages: [][]byte{encoded}}, codes.InvalidArgument},
		"removed":          {&peerpb.Messages{ClusterId: 9, From: 4, To: 1}, codes.PermissionDenied},
		"removed long ago": {&peerpb.Messages{ClusterId: 9, From: 4, To: 3}, codes.PermissionDenied},
		"left behind":      {&peerpb.Messages{ClusterId: 9, From: 2, To: 1, Epoch: 1}, codes.Unavailable},
		"a later epoch":    {&peerpb.Messages{ClusterId: 9, From: 2, To: 1, Epoch: 3}, codes.Unavailable},
		"another history":  {&peerpb.Messages{ClusterId: 9, From: 4, To: 1, Epoch: 2, History: 6}, codes.Unavailable},
		"for another log":  {&peerpb.Messages{ClusterId: 9, From: 2, To: 1, ToLog: 12}, codes.Unavailable},
		"without its log":  {&peerpb.Messages{ClusterId: 9, From: 2, To: 1, Report: &peerpb.Report{Self: &consensuspb.Member{Id: 2, Log: 23}}}, codes.DataLoss},
		"a new member":     {&peerpb.Messages{ClusterId: 9, From: 5, To: 1, Report: &peerpb.Report{Self: &consensuspb.Member{Id: 5, PeerUrls: []string{"m5"}}}}, codes.OK},
		"garbage":          {&peerpb.Messages{ClusterId: 9, From: 2, To: 1, Messages: [][]byte{{0xff}}}, codes.InvalidArgument},
		"a greeting":       {&peerpb.Messages{ClusterId: 9, From: 2, To: 1}, codes.OK},
	} {
		if _, err := one.decode(t.Context(), c.batch); status.Code(err) != c.want {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// statusServer answers each GetStatus with the next status from a channel.
type statusServer struct {
	consensuspb.UnimplementedConsensusServer
	statuses <-chan *consensuspb.Status
}

func (s statusServer) GetStatus(ctx context.Context, _ *consensuspb.GetStatusRequest) (*consensuspb.Status, error) {
	select {
	case status := <-s.statuses:
		return status, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestRemovedMemberIsTold(t *testing.T) {
	f := inproc.NewFabric()
	other := newTransport(2, f)
	other.Bind(newInbox())
	server := f.Server("m2")
	defer server.Stop()
	peerpb.RegisterPeerServer(server, other.Server())
	statuses := make(chan *consensuspb.Status)
	consensuspb.RegisterConsensusServer(server, statusServer{statuses: statuses})
	removed, box := newTransport(4, f), newInbox()
	removed.Bind(box)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- removed.Run(ctx) }()
	// Each of the two streams verifies one claim at a time. So a third request shows that the
	// member has judged an earlier response and has not stopped.
	for _, status := range []*consensuspb.Status{
		{ClusterId: 9, Epoch: 3, History: 5, Removed: []uint64{4}},
		{ClusterId: 9, Epoch: 2, History: 6, Removed: []uint64{4}},
		{ClusterId: 9, Epoch: 2, Removed: []uint64{4}},
		{ClusterId: 9, Epoch: 2, History: 5},
	} {
		for range 3 {
			select {
			case statuses <- status:
			case err := <-box.expelled:
				t.Fatalf("stopped with %v on the word of %v", err, status)
			}
		}
	}
	statuses <- &consensuspb.Status{ClusterId: 9, Epoch: 2, History: 5, Removed: []uint64{4}}
	if err := <-box.expelled; !errors.Is(err, errs.ErrMemberRemoved) {
		t.Errorf("told %v", err)
	}
	cancel()
	<-ended
}

func TestPeersComeAndGo(t *testing.T) {
	one, two := pair(t)
	for range 2 {
		<-two.batches
	}
	state := one.roster.Load().members
	one.SetMembers(membership.State{Members: state.Members.Without(2)}, one.self.Load())
	one.Send([]*raftpb.Message{message(raftpb.MsgHeartbeat, 1)}) // to nobody
	one.SetMembers(state, one.self.Load())
	for range 2 {
		if b := <-two.batches; len(b.messages) != 0 || b.report.GetSelf().GetLog() != 11 {
			t.Errorf("greeted with %v, %v", b.messages, b.report)
		}
	}
}
