package httpapi

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"
	"google.golang.org/grpc/test/bufconn"
)

// A route with one request responds while the WebSocket is open, and both directions carry messages of any size unchanged.
// An empty message is no request.
func TestSocketWithOneRequest(t *testing.T) {
	echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the client compares it
		for piece := range slices.Chunk(slices.Concat(body, body[:len(body)-1]), 50_000) {
			w.Write(piece)
		}
	})
	server := httptest.NewServer(sockets{upgraded: echo, bytesMax: 1 << 20})
	defer server.Close()
	for _, size := range []int{1, 4095, 4096, fragmentBytes, fragmentBytes + 1, 1 << 20} {
		conn, response, err := websocket.DefaultDialer.Dial("ws://"+server.Listener.Addr().String()+"/v3/kv/put", nil)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		sent := strings.Repeat("0123456", size)[:size]
		err = errors.Join(conn.WriteMessage(websocket.TextMessage, nil), conn.WriteMessage(websocket.TextMessage, []byte(sent)))
		var got []string
		for err == nil {
			var message []byte
			_, message, err = conn.ReadMessage()
			got = append(got, string(message))
		}
		conn.Close()
		if !slices.Equal(got, []string{sent, sent, ""}) {
			t.Errorf("a request of %d bytes got %d messages, or other ones: %v", size, len(got)-1, err)
		}
	}
}

func TestSocketToAnUnknownRouteDoesNotLinger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := bufconn.Listen(1 << 10)
		server := &http.Server{Handler: sockets{upgraded: http.NotFoundHandler()}}
		go server.Serve(l)
		defer server.Close()
		dialer := websocket.Dialer{NetDial: func(string, string) (net.Conn, error) { return l.Dial() }}
		conn, response, err := dialer.Dial("ws://localhost/v3/unknown", nil)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		defer conn.Close()
		began := time.Now()
		for err == nil {
			_, _, err = conn.ReadMessage()
		}
		if time.Since(began) > 0 {
			t.Errorf("the connection stayed open for %v", time.Since(began))
		}
	})
}
