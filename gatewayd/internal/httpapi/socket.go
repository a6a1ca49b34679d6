package httpapi

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/gorilla/websocket"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
)

// lastWordMax is how long a websocket stays open that is no longer read.
const lastWordMax = time.Second

// sockets serves a websocket as one POST: messages are the lines of its body and of its answer.
// Clients see what they see of grpc-websocket-proxy, which etcd uses; but that holds a message
// of any size.
type sockets struct {
	next     http.Handler
	bytesMax int64 // of a client's message
}

func (s sockets) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !websocket.IsWebSocketUpgrade(r) {
		s.next.ServeHTTP(w, r)
		return
	}
	upgrader := websocket.Upgrader{Subprotocols: []string{"Bearer"}, CheckOrigin: func(*http.Request) bool { return true }}
	conn, err := upgrader.Upgrade(w, r, nil)
	if err != nil {
		return // it has answered
	}
	defer conn.Close()
	conn.SetReadLimit(s.bytesMax)
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	body, lines := io.Pipe()
	defer body.Close()
	go func() {
		defer func() { time.AfterFunc(lastWordMax, func() { conn.Close() }) }()
		defer cancel()
		defer lines.Close()
		for err := error(nil); err == nil; {
			err = s.forward(ctx, conn, lines)
		}
	}()
	post := r.WithContext(ctx)
	post.Method, post.Body, post.Header = http.MethodPost, body, http.Header{}
	if token := socketToken(r); token != "" {
		post.Header.Set("Authorization", "Bearer "+token)
	}
	answer := &messages{conn: conn, header: http.Header{}}
	s.next.ServeHTTP(answer, post)
	_, _ = answer.Write([]byte("\n")) // a single answer has none; who has left needs none
}

// forward writes the next message of conn as one line. The message counts as unfinished until the line is written.
func (s sockets) forward(ctx context.Context, conn *websocket.Conn, lines io.Writer) error {
	_, r, err := conn.NextReader()
	if err != nil {
		return err
	}
	body := flow.NewBody(ctx, io.NopCloser(r), s.bytesMax)
	defer body.Release()
	message, err := io.ReadAll(body)
	if err != nil {
		return err
	}
	defer flow.Hold(ctx, int64(cap(message)))()
	_, err = lines.Write(append(message, '\n'))
	return err
}

// socketToken is in one of the two places where a browser can put it.
func socketToken(r *http.Request) string {
	if cookie, err := r.Cookie("token"); err == nil {
		return cookie.Value
	}
	_, token, _ := strings.Cut(r.Header.Get("Sec-WebSocket-Protocol"), "Bearer,")
	return strings.TrimSpace(token)
}

// messages is an http.ResponseWriter that sends each line as a message.
type messages struct {
	conn   *websocket.Conn
	header http.Header
	line   []byte
}

func (m *messages) Header() http.Header { return m.header }
func (m *messages) WriteHeader(int)     {}
func (m *messages) Flush()              {}

func (m *messages) Write(b []byte) (int, error) {
	for part := range bytes.Lines(b) {
		part, whole := bytes.CutSuffix(part, []byte("\n"))
		if m.line = append(m.line, part...); whole && len(m.line) > 0 {
			err := m.conn.WriteMessage(websocket.TextMessage, m.line)
			if m.line = nil; err != nil {
				return 0, err
			}
		}
	}
	return len(b), nil
}
