package listener

import (
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

const (
	// peekBytesMax limits the bytes that are read to classify an HTTP/2 connection.
	peekBytesMax = 32 << 10
	// firstRequestMax limits the wait for the first request of an HTTP/2 connection.
	firstRequestMax = 250 * time.Millisecond
	// headerTableBytes is the initial size of the HPACK table (RFC 9113).
	headerTableBytes = 4096
)

// classifyHTTP2 chooses the server for a client that has offered only h2. It writes nothing, so that the chosen
// server performs the whole HTTP/2 handshake. The line is nil if the client does not begin that handshake.
func (p *Port) classifyHTTP2(secure *tls.Conn) (net.Conn, *Line) {
	var head bytes.Buffer
	in := io.TeeReader(io.LimitReader(secure, peekBytesMax), &head)
	if _, err := io.CopyN(io.Discard, in, int64(len(http2.ClientPreface))); err != nil || head.String() != http2.ClientPreface {
		return nil, nil
	}
	frames := http2.NewFramer(io.Discard, in)
	frames.SetMaxReadFrameSize(peekBytesMax)
	frames.ReadMetaHeaders, frames.MaxHeaderListSize = hpack.NewDecoder(headerTableBytes, nil), peekBytesMax
	first, err := frames.ReadFrame()
	settings, ok := first.(*http2.SettingsFrame)
	if err != nil || !ok {
		return nil, nil
	}
	line := p.GRPC
	if needsHTTP(secure, settings, frames) {
		line = p.HTTP
	}
	return &arrival{Conn: secure, head: head.Bytes()}, line
}

// needsHTTP reports whether a client may send requests other than gRPC calls.
func needsHTTP(conn net.Conn, settings *http2.SettingsFrame, frames *http2.Framer) bool {
	// A proxy such as haproxy mixes both kinds on one connection, so its first request proves nothing. It announces
	// a positive limit of streams. gRPC libraries announce 0 or no limit, because a gRPC server opens no streams.
	if limit, ok := settings.Value(http2.SettingMaxConcurrentStreams); ok {
		return limit > 0
	}
	// grpc-go sends no request before the server's settings, so a wait would delay each of its connections. Unlike
	// HTTP libraries, it does not mention push. With an expired deadline, only the bytes that TLS has buffered count.
	deadline := time.Now()
	if _, ok := settings.Value(http2.SettingEnablePush); ok {
		deadline = deadline.Add(firstRequestMax)
	}
	if conn.SetReadDeadline(deadline) != nil {
		return false
	}
	for {
		frame, err := frames.ReadFrame()
		if err != nil {
			return false
		}
		if request, ok := frame.(*http2.MetaHeadersFrame); ok {
			return !slices.ContainsFunc(request.Fields, func(f hpack.HeaderField) bool {
				return f.Name == "content-type" && strings.HasPrefix(f.Value, grpcContentType)
			})
		}
	}
}
