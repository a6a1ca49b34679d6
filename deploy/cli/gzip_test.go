package cli

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/gzip"
)

// gatedBuffer is a buffer whose writes wait until open is closed.
type gatedBuffer struct {
	bytes.Buffer
	open    <-chan struct{}
	waiting *atomic.Int64
}

func (g *gatedBuffer) Write(b []byte) (int, error) {
	g.waiting.Add(1)
	<-g.open
	return g.Buffer.Write(b)
}

// roundTrip compresses the parts of a message into out, and requires that they decompress unchanged.
func roundTrip(c encoding.Compressor, out io.ReadWriter, parts ...[]byte) error {
	w, err := c.Compress(out)
	if err != nil {
		return err
	}
	for _, part := range parts {
		_, writeErr := w.Write(part)
		err = errors.Join(err, writeErr)
	}
	err = errors.Join(err, w.Close())
	if err != nil {
		return err
	}
	r, err := c.Decompress(out)
	if err != nil {
		return err
	}
	got, err := io.ReadAll(r)
	if !bytes.Equal(got, slices.Concat(parts...)) {
		return errors.Join(errors.New("the message has changed"), err)
	}
	return err
}

func TestSmallAndLargeCompressionsHaveTheirOwnSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLimitedCompressor(encoding.GetCompressor(gzip.Name))
		open := make(chan struct{})
		defer close(open)
		for _, body := range [][]byte{bytes.Repeat([]byte("v"), smallMessageBytesMax), []byte("v")} {
			var started atomic.Int64
			for range 3 * compressionsMax {
				go func() {
					err := roundTrip(c, &gatedBuffer{open: open, waiting: &started}, []byte("header"), body, []byte("end"))
					if err != nil {
						t.Error(err)
					}
				}()
			}
			synctest.Wait()
			if started.Load() != compressionsMax {
				t.Errorf("%d compressions of %d bytes have started", started.Load(), len(body))
			}
		}
	})
}
