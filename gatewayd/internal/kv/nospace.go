package kv

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// proposePut proposes a command that NOSPACE refuses. A refused command still takes space in the Raft log,
// so clients that retry would fill the disk. After one refusal, the gateway therefore reads the alarm
// before each such command, and refuses the command itself. The read is linearizable, so a command that
// follows a disarm is never refused.
func (s *Server) proposePut(ctx context.Context, kind logpb.Command_Kind, body []byte) (*codec.Response, error) {
	if s.noSpace.Load() && !s.tooLarge(body) {
		raised, err := s.readNoSpace(ctx)
		if err != nil {
			return nil, rpc.ReadError(ctx, err)
		}
		if raised {
			return nil, rpctypes.ErrGRPCNoSpace
		}
		s.noSpace.Store(false)
	}
	response, err := s.propose(ctx, kind, body)
	if errors.Is(err, rpctypes.ErrGRPCNoSpace) {
		s.noSpace.Store(true)
	}
	return response, err
}

// readNoSpace reports whether any member's NOSPACE alarm is raised.
func (s *Server) readNoSpace(ctx context.Context) (bool, error) {
	ctx, cancel := s.Edge.Limit(ctx)
	defer cancel()
	body, err := proto.Marshal(&etcdserverpb.AlarmRequest{Alarm: etcdserverpb.AlarmType_NOSPACE})
	if err != nil {
		return false, err
	}
	floor, err := s.floor(ctx, false)
	if err != nil {
		return false, err
	}
	result, err := s.Reader.Read(ctx, &storepb.ReadRequest{Kind: storepb.ReadRequest_ALARMS, Body: body}, floor)
	if err != nil {
		return false, err
	}
	var listed etcdserverpb.AlarmResponse
	err = proto.Unmarshal(result.Body, &listed)
	return len(listed.Alarms) > 0, err
}
