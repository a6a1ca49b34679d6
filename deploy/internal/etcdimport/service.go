package etcdimport

import (
	"context"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/proto/importpb"
)

// Service serves the member's ballot to its peers. It is a daemon.Service.
type Service struct {
	importpb.UnimplementedImportServer
	ballot atomic.Pointer[importpb.Ballot] // a stored ballot is never modified
}

// NewService returns the service that a running member offers to peers that start later.
func NewService(dataDir string) *Service {
	s := &Service{}
	r, _ := install.ReadRecord(dataDir) // install.Decide has reported the error
	s.ballot.Store(r.GetBallot())
	return s
}

// Register adds the service to a gRPC server.
func (s *Service) Register(r grpc.ServiceRegistrar) { importpb.RegisterImportServer(r, s) }

// Run waits until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// GetBallot implements importpb.ImportServer.
func (s *Service) GetBallot(context.Context, *importpb.GetBallotRequest) (*importpb.Ballot, error) {
	if ballot := s.ballot.Load(); ballot != nil {
		return ballot, nil
	}
	return nil, status.Error(codes.NotFound, "the member is still converting etcd's data, or did not start on such data")
}
