package flow

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// sparseStream receives a request for each element of its channel.
type sparseStream struct {
	grpc.ServerStream
	requests chan struct{}
}

func (s sparseStream) RecvMsg(any) error {
	_, ok := <-s.requests
	if !ok {
		return io.EOF
	}
	return nil
}

// A starving client makes the Budget close connections that are in use. A stream without a request does not starve.
func TestOnlyAWaitingRequestStarves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := estimating()
		call := &Call{budget: b, method: methodOf(watch)}
		call.Queue(processBytes)
		client := sparseStream{requests: make(chan struct{})}
		stream := &countedStream{ServerStream: client, ctx: t.Context(), call: call}
		go func() {
			for err := error(nil); err == nil; {
				err = stream.RecvMsg(&pb.WatchRequest{})
			}
		}()
		starving := func() bool {
			time.Sleep(time.Minute)
			b.mu.Lock()
			defer b.mu.Unlock()
			return b.alert.starved > 0
		}
		for range aheadMax {
			client.requests <- struct{}{}
		}
		if starving() {
			t.Fatal("an idle stream starves")
		}
		client.requests <- struct{}{}
		if !starving() {
			t.Error("a request without room does not starve")
		}
	})
}
