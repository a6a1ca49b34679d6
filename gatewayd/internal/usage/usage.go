// Package usage implements the Usage service. One store makes the report, so it needs no quorum.
package usage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/errs"
)

const (
	callsMax = 16
	timeout  = 5 * time.Minute
)

// Directory is the part of cluster.Directory that a Server uses.
type Directory interface {
	View() cluster.View
	Usage(member uint64) (storepb.UsageClient, error)
	AtStore(ctx context.Context, member, back uint64) (context.Context, context.CancelFunc)
}

// Server is the Usage service.
type Server struct {
	gatewaypb.UnimplementedUsageServer
	Directory Directory
	// MinRevision returns the highest revision that the gateway has returned to a client.
	MinRevision func() int64

	calls atomic.Int64
}

// Get tries the stores that are not ejected. The leader's store comes last, because its machine has the most work.
func (s *Server) Get(ctx context.Context, r *gatewaypb.UsageRequest) (*gatewaypb.UsageReport, error) {
	defer s.calls.Add(-1)
	if s.calls.Add(1) > callsMax {
		return nil, errs.ErrRequestTooManyRequests
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	view := s.Directory.View()
	next := 1 + slices.IndexFunc(view.Members, func(m cluster.Member) bool { return m.Id == view.Leader })
	var failures []string
	for _, m := range slices.Concat(view.Members[next:], view.Members[:next]) {
		report, err := s.countAt(ctx, m.Id, &storepb.CountRequest{Request: r, MinRevision: s.MinRevision()})
		reason := status.Convert(err).Message()
		switch code := status.Code(err); {
		case err == nil || code == codes.OutOfRange:
			return report, err
		case ctx.Err() != nil:
			return nil, status.FromContextError(ctx.Err()).Err()
		case code == codes.Unimplemented:
			reason = "it runs an older release"
		case code == codes.Canceled:
			reason = "it is unreachable or behind"
		}
		failures = append(failures, cmp.Or(m.Name, fmt.Sprintf("%x", m.Id))+": "+reason)
	}
	return nil, status.Errorf(codes.Unavailable, "quartet: no store can report the usage (%s)", strings.Join(failures, "; "))
}

// countAt cancels the call when the store is ejected, because a frozen store would never respond.
func (s *Server) countAt(ctx context.Context, member uint64, r *storepb.CountRequest) (*gatewaypb.UsageReport, error) {
	client, err := s.Directory.Usage(member)
	if err != nil {
		return nil, err
	}
	ctx, cancel := s.Directory.AtStore(ctx, member, 0)
	defer cancel()
	return client.Count(ctx, r)
}
