package transport

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// wrongMemberFormat refuses a stream for another member. All releases send this text, and otherCluster parses it.
const wrongMemberFormat = "this is member %x of cluster %x, not member %x of cluster %x"

// Server is the receiving side, as gRPC wants it.
func (t *Transport) Server() peerpb.PeerServer { return server{t: t} }

type server struct {
	peerpb.UnimplementedPeerServer
	t *Transport
}

// Send receives the stream of one peer.
func (s server) Send(stream peerpb.Peer_SendServer) (err error) {
	t := s.t
	var sender *consensuspb.Member
	defer func() { t.dispute(sender, err) }()
	select {
	case <-t.running:
	case <-stream.Context().Done():
		return stream.Context().Err()
	}
	for first := true; ; first = false {
		batch, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return stream.SendAndClose(&peerpb.SendResponse{})
		}
		if err != nil {
			return err
		}
		select {
		case <-t.stopped:
			return errs.ErrStopped
		default:
		}
		if first {
			sender = batch.Report.GetSelf()
		}
		messages, err := t.decode(stream.Context(), batch)
		if errors.Is(err, errs.ErrOtherHistory) {
			t.logOtherHistory(batch.From, batch.Seed)
			return err
		}
		if err != nil {
			t.log.Warn("rejected a stream from a peer", "from", batch.From, "err", refusalText(err))
			return err
		}
		if first {
			defer t.openInbound(batch.From)()
		}
		t.measure(batch, messages)
		if err := t.receiver.Receive(stream.Context(), batch.From, messages, batch.Report); err != nil {
			return err
		}
	}
}

// refusalText describes a refusal for the local log. Two errors address the refused peer as
// "this member", and would direct the operator to the wrong data directory.
func refusalText(err error) string {
	switch {
	case errors.Is(err, errs.ErrMemberRemoved):
		return "the peer is a former member"
	case errors.Is(err, errs.ErrLogLost):
		return "the peer has a new log, so it has lost its log or has a different history"
	}
	return err.Error()
}

// measure counts what came from a peer, and how long an answered heartbeat took.
func (t *Transport) measure(batch *peerpb.Messages, messages []*raftpb.Message) {
	p := t.roster.Load().peers[batch.From]
	if p == nil {
		return
	}
	size := 0
	for i, m := range messages {
		size += len(batch.Messages[i])
		if m.GetType() == raftpb.MsgHeartbeatResp {
			if asked := p.asked.Swap(nil); asked != nil {
				t.metrics.RoundTrip.WithLabelValues(p.describe()).Observe(time.Since(*asked).Seconds())
			}
		}
	}
	t.metrics.From.WithLabelValues(p.describe()).Add(float64(size))
}

// decode checks the sender and the recipient of a batch, and decodes its messages.
func (t *Transport) decode(ctx context.Context, batch *peerpb.Messages) ([]*raftpb.Message, error) {
	if batch.ClusterId == t.id.Cluster && batch.To != t.id.Member && slices.Contains(t.roster.Load().members.Removed, batch.From) {
		return nil, errs.ErrMemberRemoved // the sender may know none of the present member IDs
	}
	if batch.ClusterId != t.id.Cluster || batch.To != t.id.Member {
		return nil, status.Errorf(codes.FailedPrecondition, wrongMemberFormat, t.id.Member, t.id.Cluster, batch.To, batch.ClusterId)
	}
	if err := t.admit(ctx, batch); err != nil {
		return nil, err
	}
	messages := make([]*raftpb.Message, 0, len(batch.Messages))
	for _, encoded := range batch.Messages {
		m := &raftpb.Message{}
		if err := proto.Unmarshal(encoded, m); err != nil {
			return nil, status.Errorf(codes.InvalidArgument, "decode a raft message: %v", err)
		}
		if m.GetFrom() != batch.From {
			return nil, status.Errorf(codes.InvalidArgument, "a message from %x in a batch from %x", m.GetFrom(), batch.From)
		}
		messages = append(messages, m)
	}
	return messages, nil
}

// admit returns an error unless the sender of a batch may take part in Raft.
func (t *Transport) admit(ctx context.Context, batch *peerpb.Messages) error {
	r, self := t.roster.Load(), batch.Report.GetSelf()
	if t.fromOtherHistory(r, batch) {
		return errs.ErrOtherHistory
	}
	if slices.Contains(r.members.Removed, batch.From) {
		return errs.ErrMemberRemoved
	}
	if m := r.members.Members.Find(batch.From); self != nil && m.GetLog() != 0 && m.GetLog() != self.Log {
		return errs.ErrLogLost
	}
	if t.Refusal != nil {
		err := t.Refusal(ctx)
		if err != nil {
			return err
		}
	}
	if self != nil {
		t.began(batch.From)
		if err := version.Check(self.Protocol); err != nil {
			t.tooFar(batch.From, false)
			return err
		}
	}
	if self != nil && self.Id == batch.From {
		t.welcome(self, batch.Report.Members)
	} else if r.peers[batch.From] == nil {
		return status.Errorf(codes.PermissionDenied, "%x is not a member of cluster %x", batch.From, t.id.Cluster)
	}
	return nil
}
