package simulation

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// The keys below frozenPrefix make a response that a gateway treats as large.
	frozenPrefix, frozenPrefixEnd = "frozen/", "frozen0"
	frozenKeys, frozenValueBytes  = 24, 100 * kib
	// freezeAfterBytes is how much a client receives before it freezes.
	freezeAfterBytes = 32 * kib
	// completesWithin limits a request beside frozen clients. It is far below the time for which a gateway delays a read.
	completesWithin = time.Minute
	// backlogCalls is a backlog of one connection that the smallest budget admits beside the frozen clients.
	backlogCalls = 600
	// largeRequests are more than have a turn at once with the smallest budget.
	largeRequests     = 12
	largeRequestBytes = mib
)

// checkFrozenClients freezes clients of one gateway in the middle of large responses. It fails unless every request of
// the other clients completes. It runs without faults, so no request has a reason to fail.
func (o *operator) checkFrozenClients() {
	m, frozen := pick(o.r, slices.Concat(o.currentMembers(), o.gateways)...), pick(o.r, 2, 3, 8)
	o.journal.say("%d clients of %s freeze", frozen, m)
	o.deadline = time.Now().Add(serviceWithin)
	healthy := pb.NewKVClient(o.connect(m, math.MaxInt))
	for i := range frozenKeys {
		o.until("a write", func(ctx context.Context) error {
			_, err := healthy.Put(ctx, frozenPut(i))
			return err
		})
	}
	calls := clientCalls()
	for range frozen {
		// These calls end only if the gateway closes their connection.
		kv := pb.NewKVClient(o.connect(m, freezeAfterBytes))
		go calls["large list"](context.Background(), kv)
		go calls[pick(o.r, "large list", "stream", "put with prev_kv", "transaction")](context.Background(), kv)
		go o.watchFrozenKeys(context.Background(), o.connect(m, freezeAfterBytes))
		o.pause()
	}
	var running sync.WaitGroup
	complete := func(name string, call func(context.Context) error) {
		running.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), completesWithin)
			defer cancel()
			if err := call(ctx); err != nil {
				o.fail("a %s at %s failed beside %d frozen clients: %v", name, m, frozen, err)
			}
		})
	}
	for name, call := range calls {
		complete(name, func(ctx context.Context) error { return call(ctx, healthy) })
	}
	for range backlogCalls {
		complete("small list", func(ctx context.Context) error { return calls["small list"](ctx, healthy) })
	}
	complete("watch", func(ctx context.Context) error { return o.watchFrozenKeys(ctx, o.connect(m, math.MaxInt)) })
	complete("JSON get", func(ctx context.Context) error { return o.getJSON(ctx, m) })
	running.Wait()

	large := &pb.RangeRequest{Key: []byte(frozenPrefixEnd), RangeEnd: append([]byte(frozenPrefixEnd), make([]byte, largeRequestBytes)...)}
	for range largeRequests {
		complete("large request", func(ctx context.Context) error {
			_, err := healthy.Range(ctx, large)
			return err
		})
	}
	running.Wait()
}

// watchFrozenKeys watches the frozen keys, writes one of them, and reads up to its event.
func (w *world) watchFrozenKeys(ctx context.Context, conn *grpc.ClientConn) error {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{Key: []byte(frozenPrefix), RangeEnd: []byte(frozenPrefixEnd)}
	_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) // Recv returns the error
	r, err := stream.Recv()
	if err == nil && !r.Canceled {
		_, err = pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: frozenPut(0).Key, IgnoreValue: true})
	}
	for err == nil && !r.Canceled && len(r.Events) == 0 {
		r, err = stream.Recv()
	}
	if r.GetCanceled() {
		return fmt.Errorf("the watch was canceled: %s", r.CancelReason)
	}
	return err
}

func frozenPut(i int) *pb.PutRequest {
	return &pb.PutRequest{Key: fmt.Append(nil, frozenPrefix, i), Value: make([]byte, frozenValueBytes), PrevKv: true}
}

// sortFrozenKeys returns a call that sorts the values of the frozen keys several times in one transaction. A store
// treats one sort as a long read, and eight sorts as a large read.
func sortFrozenKeys(sorts int) func(context.Context, pb.KVClient) error {
	sorted := &pb.RangeRequest{Key: []byte(frozenPrefix), RangeEnd: []byte(frozenPrefixEnd), SortTarget: pb.RangeRequest_VALUE, KeysOnly: true}
	txn := &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: sorted}}}, sorts)}
	return func(ctx context.Context, kv pb.KVClient) error {
		_, err := kv.Txn(ctx, txn)
		return err
	}
}

// clientCalls returns one call for each way in which a gateway or a store counts or delays a response.
func clientCalls() map[string]func(context.Context, pb.KVClient) error {
	get, list := &pb.RangeRequest{Key: frozenPut(0).Key}, &pb.RangeRequest{Key: []byte(frozenPrefix), RangeEnd: []byte(frozenPrefixEnd)}
	read := func(r *pb.RangeRequest) func(context.Context, pb.KVClient) error {
		return func(ctx context.Context, kv pb.KVClient) error {
			_, err := kv.Range(ctx, r)
			return err
		}
	}
	return map[string]func(context.Context, pb.KVClient) error{
		"get":        read(get),
		"large list": read(list),
		"small list": read(&pb.RangeRequest{Key: []byte(canary), RangeEnd: []byte(canary + "0")}),
		"long sort":  sortFrozenKeys(1),
		"large sort": sortFrozenKeys(8),
		"stream": func(ctx context.Context, kv pb.KVClient) error {
			stream, err := kv.RangeStream(ctx, list)
			for err == nil {
				_, err = stream.Recv()
			}
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		},
		"put with prev_kv": func(ctx context.Context, kv pb.KVClient) error {
			_, err := kv.Put(ctx, frozenPut(1))
			return err
		},
		"transaction": func(ctx context.Context, kv pb.KVClient) error {
			_, err := kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{
				{Request: &pb.RequestOp_RequestPut{RequestPut: frozenPut(2)}}, {Request: &pb.RequestOp_RequestRange{RequestRange: get}},
			}})
			return err
		},
	}
}

// getJSON reads one large key through the JSON API.
func (w *world) getJSON(ctx context.Context, m *machine) error {
	body := must(json.Marshal(map[string][]byte{"key": frozenPut(0).Key}))
	client := http.Client{Transport: w.web.Transport}
	request := must(http.NewRequestWithContext(ctx, http.MethodPost, "http://"+m.clientAddress()+"/v3/kv/range", bytes.NewReader(body)))
	if w.settings.Auth {
		request.Header.Set("Authorization", *w.token.Load())
	}
	resp, err := client.Do(request)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(resp.Body); err == nil && resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", resp.Status, body)
	}
	return err
}

// connect returns a client of m that stops reading from each of its connections after the given number of bytes.
func (w *world) connect(m *machine, bytes int) *grpc.ClientConn {
	s := &sockets{network: w.network, host: clientHost}
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		c, err := s.dial(ctx, addr)
		return &freezingConn{c, bytes}, err
	}
	return must(grpc.NewClient("passthrough:///"+m.clientAddress(),
		append(slices.Clip(w.dialOptions), grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials()))...))
}

type freezingConn struct {
	net.Conn
	left int // bytes until Read blocks permanently
}

func (c *freezingConn) Read(p []byte) (int, error) {
	if c.left <= 0 {
		select {}
	}
	n, err := c.Conn.Read(p)
	c.left -= n
	return n, err
}
