package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/gorilla/websocket"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
)

const (
	// lastWordMax is how long a WebSocket stays open for the rest of its response after a read has failed.
	lastWordMax = time.Second
	// lingerMax is how long a refused WebSocket stays open for its first message. Many clients read only after they have sent it.
	lingerMax = 30 * time.Second
	// fragmentBytes is the size above which a response is sent in several frames.
	fragmentBytes = 64 << 10
)

// sockets serves a WebSocket as one POST, whose request and response have a line for each message. The protocol is that of
// grpc-websocket-proxy, which etcd uses. Unlike that library, sockets never buffers a large message, so the limits of a POST apply.
type sockets struct {
	plain, upgraded http.Handler
	bytesMax        int64 // of a client's message
}

// ServeHTTP passes a WebSocket to upgraded, and any other request to plain. On a route with one request, the body ends with
// the first message that is not blank.
func (s sockets) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !websocket.IsWebSocketUpgrade(r) {
		s.plain.ServeHTTP(w, r)
		return
	}
	upgrader := websocket.Upgrader{Subprotocols: []string{"Bearer"}, CheckOrigin: func(*http.Request) bool { return true }}
	conn, err := upgrader.Upgrade(w, r, nil)
	if err != nil {
		return // Upgrade has responded
	}
	defer conn.Close()
	conn.SetReadLimit(s.bytesMax)
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	body, lines := io.Pipe()
	received := make(chan struct{})
	go func() {
		var err error
		for first := (&blankWriter{Writer: lines, blank: true}); err == nil && first.blank; {
			err = forward(conn, first)
		}
		close(received)
		var further io.Writer = lines
		if err == nil && !flow.HasManyRequests(r.URL.Path) {
			_ = lines.Close()    // never fails
			further = io.Discard // only a read notices that the client has left
		}
		for err == nil {
			err = forward(conn, further)
		}
		cancel() // first, so that the end of the body is not taken for an empty request
		_ = lines.Close()
		time.AfterFunc(lastWordMax, func() { _ = conn.Close() }) // it may be closed already
	}()
	post := r.WithContext(ctx)
	post.Method = http.MethodPost
	post.Body = body
	post.ContentLength = -1
	post.Header = http.Header{}
	token := socketToken(r)
	if token != "" {
		post.Header.Set("Authorization", "Bearer "+token)
	}
	response := &messages{conn: conn, header: http.Header{}}
	withLastLine(s.upgraded.ServeHTTP)(response, post)
	_ = body.Close() // never fails
	if response.status == http.StatusNotFound {
		return
	}
	select {
	case <-received:
	case <-time.After(lingerMax):
	}
}

// blankWriter records whether only white space has been written.
type blankWriter struct {
	io.Writer
	blank bool
}

func (w *blankWriter) Write(b []byte) (int, error) {
	w.blank = w.blank && len(bytes.TrimSpace(b)) == 0
	return w.Writer.Write(b)
}

// forward writes the next message of conn as one line. It discards what the handler no longer reads.
func forward(conn *websocket.Conn, lines io.Writer) error {
	_, message, err := conn.NextReader()
	if err != nil {
		return err
	}
	line := bufio.NewWriter(lines)
	_, err = line.ReadFrom(io.MultiReader(message, strings.NewReader("\n")))
	if err == nil {
		err = line.Flush()
	}
	if errors.Is(err, io.ErrClosedPipe) {
		_, _ = io.Copy(io.Discard, message) // the caller stops in any case
	}
	return err
}

// withLastLine ends the last line of a response. Only the messages of a stream end with a line feed by themselves.
func withLastLine(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		next(w, r)
		_, _ = io.WriteString(w, "\n") // only a closed connection fails
	}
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
	conn      *websocket.Conn
	header    http.Header
	status    int
	line      []byte         // the unsent part of the current line
	fragments io.WriteCloser // nil unless a part of that line has been sent
}

func (m *messages) Header() http.Header    { return m.header }
func (m *messages) WriteHeader(status int) { m.status = status }
func (m *messages) Flush()                 {}

// Write implements http.ResponseWriter.
func (m *messages) Write(b []byte) (int, error) {
	for part := range bytes.Lines(b) {
		part, last := bytes.CutSuffix(part, []byte("\n"))
		err := m.add(part)
		if err == nil && last {
			err = m.endLine()
		}
		if err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// add extends the current line, and sends it in fragments once it is long.
func (m *messages) add(part []byte) (err error) {
	if m.fragments == nil {
		if len(m.line)+len(part) <= fragmentBytes {
			m.line = append(m.line, part...)
			return nil
		}
		m.fragments, err = m.conn.NextWriter(websocket.TextMessage)
		if err != nil {
			return err
		}
		_, _ = m.fragments.Write(m.line) // the next write repeats an error
		m.line = nil
	}
	_, err = m.fragments.Write(part)
	return err
}

// endLine ends the current message. An empty line sends nothing.
func (m *messages) endLine() (err error) {
	switch {
	case m.fragments != nil:
		err = m.fragments.Close()
	case len(m.line) > 0:
		err = m.conn.WriteMessage(websocket.TextMessage, m.line)
	}
	m.line = nil
	m.fragments = nil
	return err
}
