package cli

import (
	"io"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/gzip"
)

// compressionsMax is the number of gRPC messages that the process compresses at a time. Each needs about 1 MiB, however
// small it is, and one batch of writes can complete thousands of calls.
const compressionsMax = 8

// limitCompressions applies compressionsMax to gRPC's gzip compressor. gRPC has one for the whole process, so only Main
// may replace it.
func limitCompressions() {
	encoding.RegisterCompressor(limitedCompressor{encoding.GetCompressor(gzip.Name), make(chan struct{}, compressionsMax)})
}

// limitedCompressor makes Compress wait for a slot. gRPC compresses into memory, so a slow client holds no slot.
type limitedCompressor struct {
	encoding.Compressor
	slots chan struct{}
}

// Compress implements encoding.Compressor.
func (c limitedCompressor) Compress(w io.Writer) (io.WriteCloser, error) {
	c.slots <- struct{}{}
	z, err := c.Compressor.Compress(w)
	if err != nil {
		<-c.slots
		return nil, err
	}
	return compression{z, c.slots}, nil
}

// compression is the writer of one message.
type compression struct {
	io.WriteCloser
	slots chan struct{}
}

// Close ends the message, and frees its slot.
func (c compression) Close() error {
	defer func() { <-c.slots }()
	return c.WriteCloser.Close()
}
