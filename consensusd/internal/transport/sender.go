package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// Pauses between tries to open a stream. The connection beneath has a backoff
// of its own.
const (
	reopenMin = 10 * time.Millisecond
	reopenMax = 250 * time.Millisecond
)

// sender owns one stream to one peer.
type sender struct {
	transport *Transport
	peer      *peer
	box       *outbox
	class     dial.Class
	name      string
	// described is the lineage that was last sent on the stream.
	described *logpb.Lineage
	// The series of Metrics.Sent, Metrics.SentBytes and Metrics.To; nil before the first batch.
	sent, sentBytes, peerBytes prometheus.Counter
}

// run opens the stream again and again until ctx ends.
func (s *sender) run(ctx context.Context) {
	log := s.transport.log.With("peer", s.peer.describe(), "class", s.name)
	retry, down := clock.NewBackoff(reopenMin, reopenMax), false
	var foreign uint64 // the other cluster that refused the previous stream
	for ctx.Err() == nil {
		greeted, err := s.stream(ctx)
		if ctx.Err() != nil {
			return
		}
		// A peer of a restored cluster sees only that a new log has another epoch.
		if errors.Is(err, errs.ErrOtherHistory) && s.transport.logIsNew() {
			if lost := s.verify(ctx, errs.ErrLogLost); errors.Is(lost, errs.ErrLogLost) {
				s.transport.receiver.Expelled(lost)
				return
			}
		}
		if errors.Is(err, errs.ErrMemberRemoved) || errors.Is(err, errs.ErrLogLost) {
			claim := err
			if err = s.verify(ctx, claim); errors.Is(err, claim) {
				s.transport.receiver.Expelled(err)
				return
			}
		}
		s.transport.dispute(s.transport.roster.Load().members.Members.Find(s.peer.id), err)
		if errors.Is(err, errs.ErrOtherHistory) {
			s.transport.logOtherHistory(s.peer.id, 0)
			retry.Saturate()
		} else if errors.Is(err, errs.ErrLogConflict) {
			retry.Saturate()
		} else if wrongServer(err) {
			retry.Saturate()
			if router := s.transport.router; router != nil {
				router.Redial(s.peer.id)
			}
		} else if greeted {
			retry.Reset()
			down = false
		}
		previous := foreign
		if foreign = otherCluster(err); foreign != 0 && foreign != previous && s.class == dial.Control {
			// Start scripts wait for this error of etcd.
			log.Warn("a peer belongs to another cluster; retrying. Check the member list. A member that joins a running cluster must start "+
				"with empty directories, not with restored ones", "peer-cluster", fmt.Sprintf("%x", foreign), "err", "cluster ID mismatch")
		}
		if errors.Is(err, errs.ErrTooOld) {
			s.transport.tooFar(s.peer.id, true)
		}
		s.peer.setTrouble(err)
		if !down {
			log.Info("lost the stream to a peer; reconnecting", "addr", s.peer.address, "err", err)
			down = true
		}
		s.transport.metrics.Failures.WithLabelValues(s.peer.describe()).Inc()
		s.transport.receiver.Unreachable(s.peer.id)
		if retry.Wait(ctx) != nil {
			return
		}
	}
}

// wrongServer reports whether a stream may have reached another member or another program.
func wrongServer(err error) bool {
	return status.Code(err) == codes.FailedPrecondition || status.Code(err) == codes.Unimplemented
}

// otherCluster returns the peer's cluster ID if err says that it differs from the local one, and otherwise 0.
func otherCluster(err error) uint64 {
	var member, remote, local uint64
	if _, err := fmt.Sscanf(status.Convert(err).Message(), wrongMemberFormat, &member, &remote, &member, &local); err != nil || remote == local {
		return 0
	}
	return remote
}

// stream sends until the stream breaks; greeted tells whether the greeting
// went out.
func (s *sender) stream(ctx context.Context) (greeted bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conn, err := s.transport.dialer.Dial(s.peer.address, s.class)
	if err != nil {
		return false, err
	}
	client := peerpb.NewPeerClient(conn)
	stream, err := client.Send(ctx)
	if status.Code(err) == codes.Unavailable {
		s.peer.setTrouble(err) // only a call that does not wait is told why
		s.transport.setRefused(s.peer, true)
		stream, err = client.Send(ctx, grpc.WaitForReady(true))
	}
	if err != nil {
		return false, err
	}
	s.transport.setRefused(s.peer, false)
	// The peer responds only to end the stream, which can happen while this side has nothing to send.
	answer := make(chan error, 1)
	go func() {
		answer <- stream.RecvMsg(&peerpb.SendResponse{})
		cancel()
	}()
	greeted, err = s.transfer(ctx, stream)
	cancel()
	if why := <-answer; why != nil && status.Code(why) != codes.Canceled {
		err = why
	}
	return greeted, err
}

// transfer sends the handshake, and then the queued messages until the stream breaks.
func (s *sender) transfer(ctx context.Context, stream peerpb.Peer_SendClient) (greeted bool, err error) {
	if err := stream.Send(s.message(nil, s.greeting())); err != nil {
		return false, err
	}
	s.peer.trouble.Store(nil)
	s.peer.asked.Store(nil) // its answer is lost
	s.box.setOpen(true)
	defer s.box.setOpen(false)
	if s.class == dial.Control {
		active := s.transport.metrics.Active.WithLabelValues(strconv.FormatUint(s.transport.id.Member, 16), s.peer.describe())
		active.Inc()
		defer active.Dec()
		defer time.AfterFunc(inboundWaitMax, func() { s.transport.warnUnlessInbound(s.peer) }).Stop()
	}
	var buf []*raftpb.Message
	for {
		buf, err = s.box.take(ctx, buf[:0])
		if err != nil {
			return true, err
		}
		if err := s.send(stream, buf); err != nil {
			return true, err
		}
		clear(buf)
	}
}

// setTrouble keeps what an error says, without the words of the layers between.
func (p *peer) setTrouble(err error) {
	why := status.Convert(err).Message()
	if _, cause, ok := strings.Cut(why, "Error while dialing: "); ok {
		why = strings.TrimSuffix(cause, `"`)
	}
	p.trouble.Store(&why)
}

// greeting returns the report for the handshake of a stream.
func (s *sender) greeting() *peerpb.Report {
	t := s.transport
	r := &peerpb.Report{}
	if last := t.report.Load(); last != nil {
		r = proto.CloneOf(last)
	}
	r.Self, r.Lineage = t.self.Load(), t.lineage.Load()
	s.described = r.Lineage
	return r
}

// send encodes and sends a batch. It adds the local report to heartbeats and their responses, and after a change of the lineage.
func (s *sender) send(stream peerpb.Peer_SendClient, batch []*raftpb.Message) error {
	var report *peerpb.Report
	if lineage := s.transport.lineage.Load(); lineage != s.described {
		report = proto.CloneOf(cmp.Or(s.transport.report.Load(), &peerpb.Report{}))
		report.Lineage, s.described = lineage, lineage
	}
	encoded, size := make([][]byte, len(batch)), 0
	for i, m := range batch {
		if t := m.GetType(); t == raftpb.MsgHeartbeat || t == raftpb.MsgHeartbeatResp {
			if report == nil {
				report = s.transport.report.Load()
			}
			if t == raftpb.MsgHeartbeat {
				s.peer.asked.CompareAndSwap(nil, new(time.Now()))
			}
		}
		b, err := proto.Marshal(m)
		if err != nil {
			return err
		}
		encoded[i] = b
		size += len(b)
	}
	s.count(len(batch), size)
	return stream.Send(s.message(encoded, report))
}

// count adds a batch to the metrics.
func (s *sender) count(messages, bytes int) {
	if s.sent == nil {
		m := &s.transport.metrics
		s.sent, s.sentBytes, s.peerBytes = m.Sent.WithLabelValues(s.name), m.SentBytes.WithLabelValues(s.name), m.To.WithLabelValues(s.peer.describe())
	}
	s.sent.Add(float64(messages))
	s.sentBytes.Add(float64(bytes))
	s.peerBytes.Add(float64(bytes))
}

func (s *sender) message(encoded [][]byte, report *peerpb.Report) *peerpb.Messages {
	members := &s.transport.roster.Load().members
	return &peerpb.Messages{
		ClusterId: s.transport.id.Cluster, From: s.transport.id.Member, To: s.peer.id,
		Messages: encoded, Report: report, Epoch: s.transport.id.Epoch,
		History: members.History, Seed: s.transport.id.Seed, ToLog: members.Members.Find(s.peer.id).GetLog(),
	}
}
