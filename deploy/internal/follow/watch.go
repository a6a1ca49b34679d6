package follow

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

// watch reads the events of all keys into a bounded queue.
type watch struct {
	fragments bool
	// responses ends with a response that has an error.
	responses chan response
	// queuedBytes is the size of the queued responses. taken wakes a reader that waits for space.
	queuedBytes atomic.Int64
	taken       chan struct{}
}

type response struct {
	*pb.WatchResponse
	arrived time.Time
	bytes   int64
	err     error
}

func newWatch(fragments bool) *watch {
	return &watch{fragments: fragments, responses: make(chan response, readAheadResponses), taken: make(chan struct{}, 1)}
}

// run watches from the position's revision, inclusive, until the watch fails or ctx ends.
func (w *watch) run(ctx context.Context, m *member, from Position) {
	err := w.read(ctx, m, from)
	select {
	case w.responses <- response{err: err}:
	case <-ctx.Done():
	}
}

func (w *watch) read(ctx context.Context, m *member, from Position) error {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel()
	creation := time.AfterFunc(m.limits.call, cancel)
	defer creation.Stop()
	var options []grpc.CallOption
	if !w.fragments {
		options = append(options, grpc.MaxCallRecvMsgSize(m.limits.responseBytes))
	}
	rpc, err := pb.NewWatchClient(m.conn).Watch(ctx, options...)
	if err != nil {
		return fmt.Errorf("create a watch: %w", rpctypes.Error(err))
	}
	create := &pb.WatchCreateRequest{Key: firstKey, RangeEnd: firstKey, StartRevision: from.Revision, Fragment: w.fragments}
	// If Send fails, Recv returns the cause.
	_ = rpc.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	for {
		message, err := rpc.Recv()
		creation.Stop()
		switch {
		case status.Code(err) == codes.ResourceExhausted && !w.fragments:
			return errToggleFragments
		case err != nil:
			return fmt.Errorf("watch: %w", rpctypes.Error(err))
		case message.GetHeader().GetClusterId() != 0 && message.Header.ClusterId != from.ClusterID:
			return otherCluster(message.Header, from)
		case message.CompactRevision != 0:
			return fmt.Errorf("%w: its compact revision is %d", ErrCompacted, message.CompactRevision)
		case message.Canceled:
			return fmt.Errorf("the source canceled the watch: %w", cancelReason(message.CancelReason))
		}
		r := response{WatchResponse: message, arrived: time.Now()}
		for _, event := range message.Events {
			if event.GetKv() == nil {
				return errors.New("the source sent an event without a key")
			}
			r.bytes += eventBytes(event)
		}
		if err := w.enqueue(ctx, r); err != nil {
			return err
		}
	}
}

// enqueue adds a response to the queue, and waits until the queue has space for another.
func (w *watch) enqueue(ctx context.Context, r response) error {
	w.queuedBytes.Add(r.bytes)
	select {
	case w.responses <- r:
	case <-ctx.Done():
		return ctx.Err()
	}
	for w.queuedBytes.Load() >= readAheadBytes {
		select {
		case <-w.taken:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// release accounts for a response that was taken from the queue.
func (w *watch) release(r response) {
	w.queuedBytes.Add(-r.bytes)
	clock.Wake(w.taken)
}

// eventBytes estimates the memory of a decoded event.
func eventBytes(event *mvccpb.Event) int64 {
	const overheadBytes = 200
	return int64(overheadBytes + len(event.Kv.Key) + len(event.Kv.Value))
}

// cancelReason converts the text with which a watch was canceled to an error.
func cancelReason(reason string) error {
	for _, denial := range denials {
		if strings.HasSuffix(reason, denial.Error()) {
			return denial
		}
	}
	return errors.New(reason)
}
