package cli

import (
	"io"

	"google.golang.org/grpc/encoding"
)

const (
	// compressionsMax is how many small gRPC messages, and how many large ones, the process compresses at a time. A gzip
	// writer needs about 1 MiB, even for a small message, and one batch of writes can complete thousands of calls.
	compressionsMax = 8
	// smallMessageBytesMax is the size up to which a message, such as a keep-alive, does not wait for large ones.
	smallMessageBytesMax = 16 << 10
)

// limitedCompressor applies compressionsMax. gRPC compresses into memory, so a slow client holds no slot.
// gRPC's registry of compressors is global, so only Main may register a limitedCompressor.
type limitedCompressor struct {
	encoding.Compressor
	small, large chan struct{} // have an element for each slot in use
}

func newLimitedCompressor(c encoding.Compressor) limitedCompressor {
	return limitedCompressor{c, make(chan struct{}, compressionsMax), make(chan struct{}, compressionsMax)}
}

// Compress implements encoding.Compressor.
func (c limitedCompressor) Compress(w io.Writer) (io.WriteCloser, error) {
	return &compression{compressor: c, out: w}, nil
}

// compression is the writer of one message. It takes a slot once it knows whether the message is small.
type compression struct {
	compressor limitedCompressor
	out        io.Writer
	head       []byte         // what was written before start
	writer     io.WriteCloser // nil before start
	slots      chan struct{}
}

// start waits for one of the slots, and compresses the head.
func (c *compression) start(slots chan struct{}) (err error) {
	slots <- struct{}{}
	c.slots = slots
	c.writer, err = c.compressor.Compressor.Compress(c.out)
	if err != nil {
		<-slots
		return err
	}
	_, err = c.writer.Write(c.head)
	return err
}

// Write implements io.Writer.
func (c *compression) Write(b []byte) (int, error) {
	if c.writer == nil {
		if len(c.head)+len(b) <= smallMessageBytesMax {
			c.head = append(c.head, b...)
			return len(b), nil
		}
		err := c.start(c.compressor.large)
		if err != nil {
			return 0, err
		}
	}
	return c.writer.Write(b)
}

// Close ends the message, and frees its slot.
func (c *compression) Close() error {
	if c.writer == nil {
		err := c.start(c.compressor.small)
		if err != nil {
			return err
		}
	}
	defer func() { <-c.slots }()
	return c.writer.Close()
}
