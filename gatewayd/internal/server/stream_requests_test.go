package server

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

const (
	createJSON    = `{"create_request":{"key":"aw=="}}`
	malformedJSON = `{"create_request":{"key":"not base64!"}}`
)

func createRequest(key string, id int64) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key), WatchId: id}}}
}

func (c *client) watchStreamOfClientv3() pb.Watch_WatchClient {
	stream, err := pb.NewWatchClient(c.grpc).Watch(metadata.AppendToOutgoingContext(c.t.Context(), rpctypes.MetadataClientAPIVersionKey, "3.7"))
	c.must(err)
	return stream
}

// clientv3 reads no response while it sends its cancels. They free memory, so they must pass a full budget.
func TestCancelsNeedNoRoom(t *testing.T) {
	onGRPC(t, func(t *testing.T, g *budgeted) {
		const watchers = 500
		stream := g.client().watchStream()
		for id := range int64(watchers) {
			g.must(stream.Send(createRequest("quiet", id+1)))
			_, err := stream.Recv()
			g.must(err)
		}
		g.must(stream.Send(createRequest("k", 0)))
		synctest.Wait()
		g.write(1, mib/4)
		synctest.Wait()
		sendAhead(g.client().watchStream(), 40_000)
		synctest.Wait()
		for id := range int64(watchers) {
			g.must(stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id + 1}}}))
		}
		g.must(stream.Send(createRequest("k", 0)))
		synctest.Wait()
		g.write(1, 1) // the last watcher gets this event only if it exists by now
		defer time.AfterFunc(time.Minute, func() { g.write(1, 1) }).Stop()
		for events := 0; events < 1+2; {
			response, err := stream.Recv()
			g.must(err)
			for _, event := range response.Events {
				events++
				if event.Kv.ModRevision > 2 {
					t.Fatal("the cancels have waited for room")
				}
			}
		}
	})
}

// net/http sends a stream's window update only after its pending data. clientv3 reads nothing while it sends, and would
// wait for ever. Other clients may just be slow.
func TestRelayResetsADeadlockedStream(t *testing.T) {
	onPaths(t, map[string]path{"relayed gRPC": paths["relayed gRPC"]}, func(t *testing.T, g *budgeted) {
		c := g.client()
		stream := c.watchStreamOfClientv3()
		quiet := c.watchStreamOfClientv3()
		other := c.watchStream()
		for _, s := range []pb.Watch_WatchClient{stream, quiet, other} {
			g.must(s.Send(createRequest("k", 0)))
		}
		synctest.Wait()
		g.write(1, mib/4)
		synctest.Wait()
		<-sendAhead(quiet, 1000) // less than the window
		sendAhead(other, 8000)
		unanswered := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: 1 << 40}}}
		stop := time.AfterFunc(time.Minute, func() { c.grpc.Close() })
		defer stop.Stop()
		var err error
		for err == nil {
			err = stream.Send(unanswered)
		}
		for err = nil; err == nil; {
			_, err = stream.Recv()
		}
		if status.Code(err) != codes.Internal { // clientv3 resumes its watchers after this code
			t.Fatalf("the stream has ended with %v", err)
		}
		time.Sleep(30 * time.Second)
		for s, requests := range map[pb.Watch_WatchClient]int{quiet: 1000, other: 8000} {
			for range 1 + 1 + requests {
				_, err = s.Recv()
				g.must(err)
			}
		}
	})
}

// A stream that sends a whole window while one response is slow must not be reset later.
func TestRelayKeepsAStreamThatReadsAgain(t *testing.T) {
	onPaths(t, map[string]path{"relayed gRPC": paths["relayed gRPC"]}, func(t *testing.T, g *budgeted) {
		const requests = 8000
		stream := g.client().watchStreamOfClientv3()
		g.must(stream.Send(createRequest("k", 0)))
		synctest.Wait()
		g.write(1, mib/4)
		synctest.Wait()
		sendAhead(stream, requests)
		time.Sleep(time.Second)
		for range 1 + 1 + requests {
			_, err := stream.Recv()
			g.must(err)
		}
		time.Sleep(time.Minute)
		g.write(1, 1)
		_, err := stream.Recv()
		g.must(err)
	})
}

// postStream sends a watch over HTTP/1 with the given header and body, and returns the connection.
func (g *budgeted) postStream(header, body string) net.Conn {
	conn, err := g.listener.Dial()
	g.must(err)
	g.must(conn.SetDeadline(time.Now().Add(time.Minute)))
	go fmt.Fprintf(conn, "POST /v3/watch HTTP/1.1\r\nHost: localhost\r\n%s\r\n\r\n%s", header, body)
	return conn
}

// framings put a body into a request of HTTP/1.
var framings = map[string]func(body string) (header, framed string){
	"length": func(body string) (string, string) { return fmt.Sprint("Content-Length: ", len(body)), body },
	"chunks": func(body string) (string, string) {
		return "Transfer-Encoding: chunked", fmt.Sprintf("%x\r\n%s\r\n0\r\n\r\n", len(body), body)
	},
}

// Each stream must serve its requests up to the first malformed one, and end when its client leaves.
func TestJSONStreamsOverHTTP1(t *testing.T) {
	bodies := map[string]struct {
		text      string
		responses int
	}{
		"long":             {strings.Repeat(createJSON, 2000), 2000},
		"malformed first":  {malformedJSON + strings.Repeat(createJSON, 2000), 0},
		"malformed second": {createJSON + malformedJSON + strings.Repeat(createJSON, 2000), 1},
		"no JSON second":   {createJSON + "{x}" + strings.Repeat(createJSON, 20_000), 1},
	}
	for framing, frame := range framings {
		for name, body := range bodies {
			onPaths(t, map[string]path{framing + " " + name: paths["JSON"]}, func(t *testing.T, g *budgeted) {
				conn := g.postStream(frame(body.text))
				if body.responses > 0 {
					response, err := http.ReadResponse(bufio.NewReader(conn), nil) //nolint:bodyclose // Close would wait for the end
					g.must(err)
					lines := bufio.NewReader(response.Body)
					for range body.responses {
						line, err := lines.ReadString('\n')
						if err != nil || !strings.Contains(line, `"created"`) {
							t.Fatalf("got %q and %v", line, err)
						}
					}
				}
				synctest.Wait()
				g.must(conn.Close())
				synctest.Wait()
				held := g.budget.Usage().Held
				if held != 0 {
					t.Errorf("%d bytes remain after the client has left", held)
				}
			})
		}
	}
}

// A stream that the gateway ends must get the end of its response, although its client is still sending.
func TestJSONStreamEndsBeforeItsBody(t *testing.T) {
	onPaths(t, map[string]path{"JSON": paths["JSON"]}, func(t *testing.T, g *budgeted) {
		conn := g.postStream("Grpc-Timeout: 1S\r\nTransfer-Encoding: chunked", fmt.Sprintf("%x\r\n%s\r\n", len(createJSON), createJSON))
		defer conn.Close()
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		g.must(err)
		defer response.Body.Close()
		all, err := io.ReadAll(response.Body)
		if err != nil || !strings.Contains(string(all), `"created"`) || !strings.Contains(string(all), `"error"`) {
			t.Errorf("got %q and %v", all, err)
		}
	})
}

// Clients of JSON open a stream for each keep-alive, so a short stream must leave its connection open.
func TestShortJSONStreamKeepsItsConnection(t *testing.T) {
	for framing, frame := range framings {
		onPaths(t, map[string]path{framing: paths["JSON"]}, func(t *testing.T, g *budgeted) {
			conn := g.postStream(frame(createJSON))
			defer conn.Close()
			response, err := http.ReadResponse(bufio.NewReader(conn), nil) //nolint:bodyclose // Close would wait for the end
			g.must(err)
			if response.Close {
				t.Error("the gateway will close the connection")
			}
		})
	}
}
