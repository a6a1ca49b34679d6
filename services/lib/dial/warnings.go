package dial

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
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
	if !isAny(err, os.ErrDeadlineExceeded, context.DeadlineExceeded) {
		w.logFailure(log, message, peer, err)
	}
}

// logFailure is like Log, but also logs timeouts.
func (w *HandshakeWarnings) logFailure(log *slog.Logger, message, peer string, err error) {
	if isAny(err, io.EOF, io.ErrUnexpectedEOF, net.ErrClosed, context.Canceled, syscall.ECONNRESET, syscall.EPIPE, syscall.ECONNREFUSED) {
		return
	}
	now, last := time.Now(), w.last.Load()
	if (last == nil || now.Sub(*last) >= handshakeWarningInterval) && w.last.CompareAndSwap(last, &now) {
		log.Warn(message, "peer", peer, "err", err)
	}
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}
