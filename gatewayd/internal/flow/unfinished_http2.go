package flow

import (
	"context"
	"encoding/binary"
	"net"
	"sync"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/tap"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/services/errs"
)

const (
	// frameBytesMax is the largest frame that the servers accept.
	frameBytesMax = 16 << 10
	// fieldBytes is the memory of a decoded header field without its text. HPACK can encode a field in one byte.
	fieldBytes = 40
	// fieldBytesMin is what HTTP/2 counts for an empty field against the limit of a request's headers.
	fieldBytesMin = 32
	// headerBytesFree is the size up to which the headers of a request in flight are not counted.
	headerBytesFree = 16 << 10
	// callsFree is the number of a connection's unfinished calls whose goroutines are not counted.
	callsFree = 128
	// prefixBytes is the size of the prefix of a gRPC message: a flag for compression, and the length.
	prefixBytes = 5
	// trailerBytes is the length of the field at the end of a gzip message that states its original size.
	trailerBytes = 4
)

// GRPC returns the listener for a gRPC server with the given limits. It counts the unfinished requests on connections
// that come from Unfinished.Listener. The server must also use HoldMetadata.
func GRPC(l net.Listener, headerBytesMax, messageBytesMax int64) net.Listener {
	return wrapping{l, func(conn net.Conn) net.Conn {
		c := newHTTP2Conn(conn, headerBytesMax, messageBytesMax)
		if c.intake != nil {
			c.intake.interleaves.Store(true)
		}
		return c
	}}
}

// HoldMetadata is a tap.ServerInHandle that counts large metadata until its call ends. The frames do not show that
// size, because HPACK can repeat a field of 4 KiB with one byte.
func HoldMetadata(ctx context.Context, info *tap.Info) (context.Context, error) {
	bytes := headerBytes(info.Header)
	if bytes <= headerBytesFree {
		return ctx, nil
	}
	c := intakeOf(listener.ConnOf(ctx).NetConn())
	c.add(bytes)
	context.AfterFunc(ctx, func() { c.add(-bytes) })
	if c != nil && c.closed.Load() {
		return ctx, errs.ErrTooManyRequests // gRPC may have buffered more calls
	}
	return ctx, nil
}

func headerBytes(header map[string][]string) (bytes int64) {
	for name, values := range header {
		bytes += int64(len(name)) + fieldBytes
		for _, value := range values {
			bytes += int64(len(value)) + fieldBytes
		}
	}
	return bytes
}

// http2Conn estimates from the frames in both directions how much memory the server holds for unfinished requests.
// It changes no byte, and leaves invalid frames to the server.
type http2Conn struct {
	net.Conn
	intake          *intake
	headerBytesMax  int64
	messageBytesMax int64 // 0 if the streams are not gRPC calls, whose bodies the handlers count

	mu       sync.Mutex
	in, out  listener.Frames
	preface  int   // bytes of the client's preface that have been read
	padding  int   // of the DATA frame that is being read
	block    int64 // bytes of the header block that is being read
	blockMax int64 // of all blocks; the HPACK decoder never shrinks its buffer
	streams  map[uint32]*stream
	lastID   uint32
	calls    int64 // streams that are new
	bytes    int64 // sum of the streams' held
	counted  int64 // in intake
	sent     []func()
}

// stream is a stream that neither side has reset, and that the server has not ended.
type stream struct {
	isNew    bool  // the client has not ended the stream, and the server has not responded
	header   int64 // size of a large header block, which an error response can quote
	partial  int64 // memory of the unfinished message
	complete int64 // memory of the messages since the last response; a unary call holds its message until END_STREAM

	prefix    [prefixBytes]byte
	trailer   uint32 // the last bytes of the unfinished message, in little-endian order
	offset    int64  // in the unfinished message, including its prefix
	afterSent func() // see http2Conn.afterSent
}

func (s *stream) held() int64 { return s.header + s.partial + s.complete }

func newHTTP2Conn(conn net.Conn, headerBytesMax, messageBytesMax int64) *http2Conn {
	return &http2Conn{
		Conn: conn, intake: intakeOf(conn), headerBytesMax: headerBytesMax, messageBytesMax: messageBytesMax, streams: map[uint32]*stream{},
	}
}

// NetConn implements the contract of listener.Find.
func (c *http2Conn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn. A few bytes can take much memory, so they may wait for a turn before the server gets them.
func (c *http2Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.mu.Lock()
	preface := min(len(http2.ClientPreface)-c.preface, n)
	c.preface += preface
	c.in.Follow(b[preface:n], c.onReceivedLocked)
	growth := c.estimateLocked() - c.counted
	c.unlock()
	if growth > 0 && !c.intake.mayContinue() {
		return 0, net.ErrClosed
	}
	return n, err
}

// Write implements net.Conn.
func (c *http2Conn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.mu.Lock()
	defer c.unlock()
	c.out.Follow(b[:n], c.onSentLocked)
	return n, err
}

// Close implements net.Conn. A relayed connection can end before its socket does.
func (c *http2Conn) Close() error {
	err := c.Conn.Close()
	c.mu.Lock()
	defer c.unlock()
	for id := range c.streams {
		c.removeLocked(id)
	}
	c.block, c.blockMax = 0, 0
	return err
}

// estimateLocked returns the memory that the server holds for the connection's unfinished requests.
func (c *http2Conn) estimateLocked() int64 {
	held := c.bytes + max(c.calls-callsFree, 0)*callBytes
	if c.block > frameBytesMax { // the server has decoded at least one frame of the block
		held += min(c.block, c.headerBytesMax/fieldBytesMin) * fieldBytes
	}
	if c.blockMax > frameBytesMax {
		held += 2 * c.blockMax
	}
	return held
}

// unlock passes the new estimate to the intake, unlocks c, and calls the functions of afterSent that are due.
func (c *http2Conn) unlock() {
	held := c.estimateLocked()
	c.intake.add(held - c.counted)
	sent := c.sent
	c.counted, c.sent = held, nil
	c.mu.Unlock()
	for _, f := range sent {
		f()
	}
}

func (c *http2Conn) onReceivedLocked(p listener.Piece) {
	if p.Type == http2.FrameRSTStream {
		c.removeLocked(p.StreamID)
		return
	}
	if p.Type == http2.FrameHeaders && p.StreamID > c.lastID {
		c.lastID, c.streams[p.StreamID] = p.StreamID, &stream{isNew: true}
		c.calls++
	}
	var headerBlock int64
	if p.Type == http2.FrameHeaders || p.Type == http2.FrameContinuation { // the server decodes those of ended streams too
		headerBlock = c.receiveHeadersLocked(p)
	}
	s := c.streams[p.StreamID]
	if s == nil {
		return
	}
	before := s.held()
	if headerBlock > headerBytesFree {
		s.header = headerBlock
	}
	if p.Type == http2.FrameData && c.messageBytesMax > 0 {
		c.receiveDataLocked(s, p)
	}
	if endsStream(p) { // admission limits complete requests
		c.establishLocked(s)
		s.partial = 0
	}
	c.bytes += s.held() - before
}

func endsStream(p listener.Piece) bool {
	return p.Last && (p.Type == http2.FrameHeaders || p.Type == http2.FrameData) && p.Flags.Has(http2.FlagDataEndStream)
}

// receiveHeadersLocked returns the size of the header block that ends with p, or 0.
func (c *http2Conn) receiveHeadersLocked(p listener.Piece) (block int64) {
	c.block += int64(len(p.Payload))
	c.blockMax = max(c.blockMax, c.block)
	if p.Last && p.Flags.Has(http2.FlagHeadersEndHeaders) {
		block, c.block = c.block, 0
	}
	return block
}

// receiveDataLocked follows the gRPC messages of a stream.
func (c *http2Conn) receiveDataLocked(s *stream, p listener.Piece) {
	if p.First {
		c.padding = 0
		s.partial += bufferBytes(p.Length)
	}
	data, start := p.Payload, p.Offset
	if p.Flags.Has(http2.FlagDataPadded) && start == 0 && len(data) > 0 {
		c.padding, data, start = int(data[0]), data[1:], 1
	}
	data = data[:min(len(data), max(int(p.Length)-c.padding-start, 0))]
	for len(data) > 0 {
		if s.offset < prefixBytes {
			n := copy(s.prefix[s.offset:], data)
			s.offset, data = s.offset+int64(n), data[n:]
			if s.offset < prefixBytes {
				return
			}
		}
		length := int64(binary.BigEndian.Uint32(s.prefix[1:]))
		n := min(prefixBytes+length-s.offset, int64(len(data)))
		for _, b := range data[max(n-trailerBytes, 0):n] {
			s.trailer = s.trailer>>8 | uint32(b)<<24
		}
		s.offset, data = s.offset+n, data[n:]
		if s.offset < prefixBytes+length {
			return
		}
		decoded := 2 * length // the server keeps the encoding too
		if s.prefix[0] != 0 {
			decoded = max(decoded, 2*int64(s.trailer)) // gRPC fails a call whose trailer is wrong
		}
		s.complete = min(s.complete+decoded, 2*c.messageBytesMax)
		s.offset, s.partial = 0, 0
	}
}

// bufferBytes returns the memory in which gRPC keeps a DATA frame. It takes frames above 1 KiB from its pools.
func bufferBytes(length uint32) int64 {
	switch {
	case length <= 1<<10:
		return int64(length) + fieldBytes
	case length <= 4<<10:
		return 4 << 10
	}
	return frameBytesMax
}

func (c *http2Conn) onSentLocked(p listener.Piece) {
	switch {
	case p.Type == http2.FrameRSTStream, endsStream(p):
		c.removeLocked(p.StreamID)
	case p.Type == http2.FrameData && p.First:
		s := c.streams[p.StreamID]
		if s != nil {
			c.bytes -= s.complete
			c.establishLocked(s)
		}
	}
}

// establishLocked stops counting the call and its complete messages. The caller updates c.bytes.
func (c *http2Conn) establishLocked(s *stream) {
	if s.isNew {
		c.calls--
	}
	s.isNew, s.complete = false, 0
}

func (c *http2Conn) removeLocked(id uint32) {
	s := c.streams[id]
	if s == nil {
		return
	}
	delete(c.streams, id)
	c.bytes -= s.held()
	s.header, s.partial = 0, 0
	c.establishLocked(s)
	if s.afterSent != nil {
		c.sent = append(c.sent, s.afterSent)
	}
}

// afterSent calls f once the message that gRPC has just queued on a stream has left the server. That is when the
// stream ends, or when gRPC has queued the next message, which it does only after it has sent nearly all of this one.
func (c *http2Conn) afterSent(id uint32, f func()) {
	c.mu.Lock()
	defer c.unlock()
	s := c.streams[id]
	if s != nil {
		s.afterSent, f = f, s.afterSent
	}
	if f != nil {
		c.sent = append(c.sent, f)
	}
}
