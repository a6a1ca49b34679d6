package overload

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"syscall"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// method is a call of etcd's API, with its name in gRPC and its route in JSON.
type method struct {
	name, route string
	stream      bool // the server sends several responses
	duplex      bool // the client may send several requests
}

// request is a call with its messages. It is encoded once, so that thousands of uploads share their memory.
type request struct {
	method
	gzip bool
	wire func() [][]byte
	json func() []byte
}

func (m method) with(messages ...proto.Message) request {
	encode := func(marshal func(proto.Message) ([]byte, error)) (all [][]byte) {
		for _, message := range messages {
			encoded, _ := marshal(message) // the messages are valid
			all = append(all, encoded)
		}
		return all
	}
	return request{
		method: m,
		wire:   sync.OnceValue(func() [][]byte { return encode(proto.Marshal) }),
		json:   sync.OnceValue(func() []byte { return bytes.Join(encode(protojson.Marshal), nil) }),
	}
}

// receiver reads the next response of a call. A nil message discards the response.
type receiver func(proto.Message) error

// client is one connection. It connects again after a failure.
type client interface {
	// open sends a request and waits for the headers of its response. It reads no message. The call ends with ctx.
	open(ctx context.Context, req request) (receiver, error)
}

// call sends a request and reads one response.
func call(ctx context.Context, c client, req request, response proto.Message) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	receive, err := c.open(ctx, req)
	if err != nil {
		return err
	}
	return receive(response)
}

// dial connects with Ethernet's segment size and a small send buffer. With the defaults of the loopback interface, a
// thousand stalled connections would use up the TCP memory of the whole machine.
func dial(ctx context.Context, address string) (net.Conn, error) {
	dialer := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) {
			_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1460)
			_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_SNDBUF, 128<<10)
		})
	}}
	return dialer.DialContext(ctx, "tcp", address)
}

// streamWindow is how much a client accepts on a stream that it does not read. It is the initial window of HTTP/2.
const streamWindow = 64 << 10

type grpcClient struct{ *grpc.ClientConn }

func (r *run) newGRPCClient() client {
	security := insecure.NewCredentials()
	if r.tls != nil {
		config := r.tls.Clone()
		if r.shape.proxy {
			config.NextProtos = []string{"h2", "http/1.1"}
		}
		security = credentials.NewTLS(config)
	}
	conn, err := grpc.NewClient("passthrough:///"+r.address, grpc.WithTransportCredentials(security), grpc.WithContextDialer(dial),
		grpc.WithStaticStreamWindowSize(streamWindow), grpc.WithStaticConnWindowSize(16<<20),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(encodedRequests{}), grpc.MaxCallRecvMsgSize(1<<30), grpc.WaitForReady(true)))
	check(r.t, err)
	r.closers = append(r.closers, func() { conn.Close() })
	return grpcClient{conn}
}

func (c grpcClient) open(ctx context.Context, req request) (receiver, error) {
	var options []grpc.CallOption
	if req.gzip {
		options = append(options, grpc.UseCompressor(gzip.Name))
	}
	stream, err := c.NewStream(ctx, &grpc.StreamDesc{ServerStreams: req.stream, ClientStreams: req.duplex}, req.name, options...)
	if err != nil {
		return nil, err
	}
	go func() {
		for _, message := range req.wire() {
			if stream.SendMsg(message) != nil {
				return // RecvMsg returns the reason
			}
		}
	}()
	header, _ := stream.Header()
	if header == nil {
		return nil, stream.RecvMsg(nil)
	}
	return func(m proto.Message) error { return stream.RecvMsg(m) }, nil
}

// encodedRequests is a gRPC codec for requests that are already encoded.
type encodedRequests struct{}

func (encodedRequests) Name() string                  { return "proto" }
func (encodedRequests) Marshal(v any) ([]byte, error) { return v.([]byte), nil }

func (encodedRequests) Unmarshal(data []byte, v any) error {
	if v == nil {
		return nil
	}
	return proto.Unmarshal(data, v.(proto.Message))
}

// jsonClient uses HTTP/2 with TLS, and HTTP/1 without.
type jsonClient struct {
	*http.Transport
	url string
}

func (r *run) newJSONClient() client {
	c := jsonClient{url: "http://" + r.address, Transport: &http.Transport{
		DialContext:     func(ctx context.Context, _, address string) (net.Conn, error) { return dial(ctx, address) },
		TLSClientConfig: r.tls.Clone(), ForceAttemptHTTP2: true, MaxConnsPerHost: 1,
		HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: streamWindow, MaxReadFrameSize: 16 << 10},
	}}
	if r.tls != nil {
		c.url = "https://" + r.address
	}
	r.closers = append(r.closers, c.CloseIdleConnections)
	return c
}

type jsonError struct {
	Code    codes.Code
	Message string
}

func (c jsonClient) open(ctx context.Context, req request) (receiver, error) {
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url+req.route, bytes.NewReader(req.json()))
	if err != nil {
		return nil, err
	}
	response, err := c.RoundTrip(post)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error()) // as gRPC reports a lost connection
	}
	context.AfterFunc(ctx, func() { response.Body.Close() })
	decoder := json.NewDecoder(response.Body)
	receive := func(m proto.Message) error {
		// A stream wraps each response and its error. The error of another call is the whole body.
		var body struct {
			jsonError
			Result json.RawMessage
			Error  json.RawMessage
		}
		var into any = &body
		if !req.stream && response.StatusCode == http.StatusOK {
			into = &body.Result
		}
		err := decoder.Decode(into)
		switch {
		case errors.Is(err, io.EOF):
			return status.Errorf(codes.Unknown, "the body of a response with status %s has ended", response.Status)
		case err != nil:
			return status.Error(codes.Unavailable, err.Error())
		case body.Result == nil:
			_ = json.Unmarshal(body.Error, &body.jsonError) // fails unless the error is wrapped
			return status.Error(max(body.Code, codes.Unknown), body.Message)
		case m == nil:
			return nil
		}
		return protojson.Unmarshal(body.Result, m)
	}
	if response.StatusCode != http.StatusOK {
		return nil, receive(nil)
	}
	return receive, nil
}
