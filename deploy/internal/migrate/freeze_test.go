package migrate

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// timeoutOnce is a source whose first alarm request times out.
type timeoutOnce struct {
	pb.UnimplementedMaintenanceServer
	requests atomic.Int32
}

func (s *timeoutOnce) Alarm(context.Context, *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	if s.requests.Add(1) == 1 {
		return nil, rpctypes.ErrGRPCTimeout
	}
	return &pb.AlarmResponse{}, nil
}

func TestAlarmWithAnUnknownOutcomeIsNotRepeated(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	source := &timeoutOnce{}
	server := grpc.NewServer()
	pb.RegisterMaintenanceServer(server, source)
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{listener.Addr().String()}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	err = setAlarm(t.Context(), client, pb.AlarmRequest_DEACTIVATE, FreezeID)
	if err == nil || source.requests.Load() != 1 {
		t.Errorf("got %v after %d requests", err, source.requests.Load())
	}
}
