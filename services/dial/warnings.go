package dial

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"
)

// handshakeWarningInterval is the minimum time between two warnings of one HandshakeWarnings.
const handshakeWarningInterval = 10 * time.Second

// HandshakeWarnings logs failed TLS handshakes at a limited rate. The zero value is ready for use.
type HandshakeWarnings struct {
	last atomic.Pointer[time.Time]
}

// Log logs err as a warning, unless the connection was merely closed or timed out. Port probes and
// members that stop cause such errors.
func (w *HandshakeWarnings) Log(log *slog.Logger, message, peer string, err error) {
	for _, harmless := range []error{
		io.EOF, io.ErrUnexpectedEOF, net.ErrClosed, syscall.ECONNRESET, syscall.EPIPE,
		os.ErrDeadlineExceeded, context.DeadlineExceeded, context.Canceled,
	} {
		if errors.Is(err, harmless) {
			return
		}
	}
	now, last := time.Now(), w.last.Load()
	if (last == nil || now.Sub(*last) >= handshakeWarningInterval) && w.last.CompareAndSwap(last, &now) {
		log.Warn(message, "peer", peer, "err", err)
	}
}
